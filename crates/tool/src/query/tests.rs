use super::*;

const SERVER: &str = "localhost:9090/";
const NOW: TimestampMs = TimestampMs(1_700_000_000_500);

/// Runs a query against a server that responds with `status` and `body`. Returns the outcome, the requests and both
/// outputs.
fn run_with(
    request: &ApiQuery,
    format: PrintFormat,
    status: u16,
    body: &str,
) -> (CommandOutcome, Vec<HttpCall>, String, String) {
    let calls = std::cell::RefCell::new(Vec::new());
    let send = |call: &HttpCall| {
        calls.borrow_mut().push(call.clone());
        Ok(HttpReply { status, body: body.as_bytes().to_vec() })
    };
    let mut out = Vec::new();
    let mut err = Vec::new();
    let mut console = Console { out: &mut out, err: &mut err };
    let outcome = run(SERVER, request, format, NOW, &send, &mut console).unwrap();
    (outcome, calls.into_inner(), String::from_utf8(out).unwrap(), String::from_utf8(err).unwrap())
}

fn instant() -> ApiQuery {
    ApiQuery::Instant { expr: "a{b=\"c d\"}".to_owned(), time: String::new() }
}

fn success(data: &str) -> String {
    format!("{{\"status\":\"success\",\"data\":{data}}}")
}

/// The output in both formats.
fn printed(request: &ApiQuery, data: &str) -> (String, String) {
    let print = |format| {
        let (outcome, _, out, err) = run_with(request, format, 200, &success(data));
        assert_eq!((outcome, err.as_str()), (CommandOutcome::Good, ""));
        out
    };
    (print(PrintFormat::Promql), print(PrintFormat::Json))
}

#[test]
fn questions_become_requests() {
    let empty = success("[]");
    let vector = success("{\"resultType\":\"vector\",\"result\":[]}");
    let sent = |request: ApiQuery, body: &str| run_with(&request, PrintFormat::Json, 200, body).1;
    let post = |path: &str, form: &str| {
        vec![HttpCall { url: format!("http://localhost:9090/api/v1/{path}"), form: Some(form.to_owned()) }]
    };
    assert_eq!(sent(instant(), &vector), post("query", "query=a%7Bb%3D%22c+d%22%7D&time=1700000000.5"));
    let range = ApiQuery::Range { expr: "a".to_owned(), start: String::new(), end: String::new(), step_seconds: None };
    assert_eq!(sent(range, &vector), post("query_range", "query=a&start=1699999700.5&end=1700000000.5&step=1"));
    let start = "1970-01-01T00:00:01Z".to_owned();
    let end = "1001".to_owned();
    let range = ApiQuery::Range { expr: "a".to_owned(), start: start.clone(), end: end.clone(), step_seconds: None };
    assert_eq!(sent(range, &vector), post("query_range", "query=a&start=1&end=1001&step=4"));
    let series =
        ApiQuery::Series { matches: vec!["a".to_owned(), "b".to_owned()], start: start.clone(), end: end.clone() };
    assert_eq!(sent(series, &empty), post("series", "start=1&end=1001&match%5B%5D=a&match%5B%5D=b"));
    let labels = ApiQuery::Labels { name: "a b".to_owned(), matches: Vec::new(), start, end };
    let url = "http://localhost:9090/api/v1/label/a%20b/values?start=1&end=1001".to_owned();
    assert_eq!(sent(labels, &empty), [HttpCall { url, form: None }]);
}

#[test]
fn a_server_that_rejects_post_is_asked_with_get() {
    let (outcome, calls, _, err) = run_with(&instant(), PrintFormat::Promql, 405, " no\n");
    assert_eq!(outcome, CommandOutcome::Failed);
    assert_eq!(err, "query error: client_error: client error: 405 (detail: no)\n");
    assert_eq!(calls[1].form, None);
    assert!(calls[1].url.starts_with("http://localhost:9090/api/v1/query?query=a%7B"), "{:?}", calls[1]);
}

#[test]
fn results_are_printed() {
    let vector = r#"{"resultType":"vector","result":[
        {"metric":{"__name__":"up","b":"x<","a":"\"1\""},"value":[1700000000.123,"1000000"]},
        {"metric":{},"value":[5,"NaN"]},
        {"metric":{"__name__":"h"},"histogram":[5,{"count":"3","sum":"1.5","buckets":[[0,"0.5","1","2"],[3,"-1e-05","1e-05","1"]]}]}]}"#;
    let (text, json) = printed(&instant(), vector);
    assert_eq!(
        text,
        "up{a=\"\\\"1\\\"\", b=\"x<\"} => 1000000 @[1700000000.123]\n{} => NaN @[5]\n\
         h => Count: 3.000000, Sum: 1.500000, Buckets: [(0.5,1]:2 [-1e-05,1e-05]:1] @[5]\n"
    );
    assert_eq!(
        json,
        "[{\"metric\":{\"__name__\":\"up\",\"a\":\"\\\"1\\\"\",\"b\":\"x\\u003c\"},\"value\":[1700000000.123,\"1000000\"]},\
         {\"metric\":{},\"value\":[5,\"NaN\"]},\
         {\"metric\":{\"__name__\":\"h\"},\"histogram\":[5,{\"count\":\"3\",\"sum\":\"1.5\",\
         \"buckets\":[[0,\"0.5\",\"1\",\"2\"],[3,\"-0.00001\",\"0.00001\",\"1\"]]}]}]\n"
    );
    let matrix = r#"{"resultType":"matrix","result":[{"metric":{"a":"1","b":"1"},"values":[[1,"2"]]},{"metric":{"b":"1"},"values":[[1,"2"],[2,"3"]]}]}"#;
    let (text, json) = printed(&instant(), matrix);
    assert_eq!(text, "{b=\"1\"} =>\n2 @[1]\n3 @[2]\n{a=\"1\", b=\"1\"} =>\n2 @[1]\n");
    assert!(json.starts_with("[{\"metric\":{\"a\":\"1\",\"b\":\"1\"},\"values\":[[1,\"2\"]]},{"), "{json}");
    let scalar = r#"{"resultType":"scalar","result":[1.5,"+Inf"]}"#;
    assert_eq!(printed(&instant(), scalar), ("scalar: +Inf @[1.5]\n".to_owned(), "[1.5,\"+Inf\"]\n".to_owned()));
}

#[test]
fn labels_and_series_are_printed() {
    let series = ApiQuery::Series { matches: vec!["a".to_owned()], start: String::new(), end: String::new() };
    let (text, json) = printed(&series, r#"[{"b":"1","a":"2"},{}]"#);
    assert_eq!((text.as_str(), json.as_str()), ("{a=\"2\", b=\"1\"}\n{}\n", "[{\"a\":\"2\",\"b\":\"1\"},{}]\n"));
    let labels =
        ApiQuery::Labels { name: "a".to_owned(), matches: Vec::new(), start: String::new(), end: String::new() };
    assert_eq!(printed(&labels, r#"["x","y z"]"#), ("x\ny z\n".to_owned(), "[\"x\",\"y z\"]\n".to_owned()));
    assert_eq!(printed(&labels, r#"["\u001b[2J"]"#).0, "\"\\x1b[2J\"\n");
}

#[test]
fn errors_are_those_of_promtool() {
    let problem = |request: ApiQuery, status, body: &str| {
        let (outcome, _, out, err) = run_with(&request, PrintFormat::Promql, status, body);
        assert_eq!((outcome, out.as_str()), (CommandOutcome::Failed, ""));
        err
    };
    let rejection = r#"{"status":"error","errorType":"bad_data","error":"no"}"#;
    assert_eq!(problem(instant(), 400, rejection), "query error: bad_data: no\n");
    assert_eq!(problem(instant(), 503, ""), "query error: server_error: server error: 503\n");
    let text = success(r#"{"resultType":"string","result":[1,"a"]}"#);
    assert_eq!(problem(instant(), 200, &text), "query error: unexpected value type \"string\"\n");
    let soon = ApiQuery::Instant { expr: "a".to_owned(), time: "soon".to_owned() };
    assert_eq!(problem(soon, 200, ""), "error parsing evaluation time: cannot parse \"soon\" to a valid timestamp\n");
    let start = "2".to_owned();
    let end = "1".to_owned();
    let backwards = ApiQuery::Range { expr: "a".to_owned(), start, end, step_seconds: None };
    assert_eq!(problem(backwards, 200, ""), "start time is not before end time\n");
}

#[test]
fn warnings_and_the_reason_of_an_empty_answer_are_printed() {
    let body = r#"{"status":"success","warnings":["a is down"],"data":{"resultType":"vector","result":[],"reasons":[
        {"allIsWell":false,"text":"No \u001b.","fixes":[{"text":"Use b","expression":"b"},{"text":"Go","time":1.5}]}]}}"#;
    let (outcome, calls, _, err) = run_with(&instant(), PrintFormat::Promql, 200, body);
    let expected = "query warning: a is down\nwarning: no series: \"No \\x1b.\"\n    Use b: b\n    Go: 1.5\n";
    assert_eq!((outcome, err.as_str()), (CommandOutcome::Good, expected));
    assert_eq!(calls[1].url, "http://localhost:9090/api/v1/explain");
    assert_eq!(calls[1].form, calls[0].form.as_ref().map(|form| format!("{form}&only=reasons")));
    let (_, calls, _, err) = run_with(&instant(), PrintFormat::Json, 200, body);
    assert_eq!((calls.len(), err.as_str()), (1, "query warning: a is down\n"));
}
