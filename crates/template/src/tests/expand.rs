//! Templates of alerts, with the results and errors of Prometheus 3.14.

use model::{Labels, SampleValue, TimestampMs};

use crate::{AlertData, Environment, ExternalUrl, Sample, Template};

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn up(instance: &str, value: f64) -> Sample {
    Sample { labels: labels(&[("__name__", "up"), ("instance", instance)]), value: SampleValue::Float(value) }
}

fn expand(alert: &str, text: &str) -> String {
    let template = match Template::for_alert(alert, text) {
        Ok(template) => template,
        Err(e) => return e.to_string(),
    };
    let external_url = ExternalUrl::new("http://prom.example/path");
    let query = |expression: &str| match expression {
        "up" => Ok(vec![up("b:9090", 1.0), up("a:9090", 0.0)]),
        "empty" => Ok(Vec::new()),
        other => Err(format!("cannot query {other}")),
    };
    let environment = Environment { now: TimestampMs(1_700_000_000_123), external_url: &external_url, query: &query };
    let data = AlertData {
        labels: labels(&[("instance", "web-1:9090"), ("job", "api")]).into(),
        external_labels: labels(&[("cluster", "eu")]).into(),
        value: SampleValue::Float(0.25),
    };
    template.expand(&data, &environment).unwrap_or_else(|e| e.to_string())
}

fn check(text: &str, expected: &str) {
    assert_eq!(expand("A", text), expected, "{text}");
}

#[test]
fn a_text_without_actions_stays_as_it_is() {
    check("100% of { nothing } }}", "100% of { nothing } }}");
    check("", "");
}

#[test]
fn data_of_the_alert_has_variables_and_fields() {
    check("{{ $labels.instance }} {{ .Labels.job }} {{ $externalLabels.cluster }}", "web-1:9090 api eu");
    check("{{ $value }} {{ .Value | humanizePercentage }} {{ $externalURL }}", "0.25 25% http://prom.example/path");
    check("{{ $labels.nope }}|{{ $labels }}", "|map[instance:web-1:9090 job:api]");
}

#[test]
fn control_structures_nest() {
    check("{{ range $i, $l := .Labels }}{{ if eq $i \"job\" }}{{ $l }}{{ else }}-{{ end }}{{ end }}", "-api");
    check("{{ range 3 }}{{ if eq . 1 }}{{ continue }}{{ end }}{{ . }}{{ end }}", "02");
    check(
        "{{ range $i := 9 }}{{ range 2 }}{{ break }}{{ end }}{{ if eq $i 2 }}{{ break }}{{ end }}{{ $i }}{{ end }}",
        "01",
    );
    check("{{ with $x := 1 }}{{ $x }}{{ . }}{{ end }}{{ with 0 }}a{{ else with 2 }}{{ . }}{{ end }}", "112");
    check("{{ $x := 1 }}{{ range 2 }}{{ $x = print $x . }}{{ end }}{{ $x }}", "1 01");
    check(
        "{{ define \"t\" }}<{{ . }}>{{ end }}{{ block \"b\" 1 }}{{ template \"t\" . }}{{ end }}{{ template \"t\" 2 }}",
        "<1><2>",
    );
}

#[test]
fn queries_are_answered_and_sorted() {
    check(
        "{{ range query \"up\" | sortByLabel \"instance\" }}{{ .Labels.instance }}={{ .Value }} {{ end }}",
        "a:9090=0 b:9090=1 ",
    );
    check("{{ with query \"empty\" }}some{{ else }}none{{ end }}", "none");
    check(
        "{{ query \"down\" }}",
        "error executing template __alert_A: template: __alert_A:1:115: executing \"__alert_A\" at <query \"down\">: \
         error calling query: cannot query down",
    );
}

#[test]
fn times_have_their_methods() {
    check("{{ (now | toTime).Format \"Mon, 02 Jan 2006 15:04:05.000 Z07:00\" }}", "Tue, 14 Nov 2023 22:13:20.122 Z");
    check(
        "{{ with now | toTime }}{{ .Year }} {{ .Month }} {{ .Weekday }} {{ .YearDay }}{{ end }}",
        "2023 November Tuesday 318",
    );
    check("{{ ((toTime 0).AddDate 0 1 -1).Unix }} {{ (toTime 0).Sub (toTime 90) }}", "2592000 -1m30s");
    check(
        "{{ (toTime 0).Clock }}",
        "error executing template __alert_A: template: __alert_A:1:123: executing \"__alert_A\" at <0>: function Clock has 3 \
         return values; should be 1 or 2",
    );
}

#[test]
fn histograms_have_their_fields() {
    let template = Template::for_alert("A", "{{ $value.Count }} {{ $value.Schema }} {{ $value }}").unwrap();
    let histogram = model::FloatHistogram { count: 3.0, sum: 1.5, ..Default::default() };
    let data = AlertData {
        labels: Labels::empty().into(),
        external_labels: Labels::empty().into(),
        value: SampleValue::FloatHistogram(Box::new(histogram)),
    };
    let external_url = ExternalUrl::default();
    let query = |_: &str| Ok(Vec::new());
    let environment = Environment { now: TimestampMs(0), external_url: &external_url, query: &query };
    assert_eq!(template.expand(&data, &environment).unwrap(), "3 0 {count:3, sum:1.5}");
}

#[test]
fn errors_name_the_line() {
    check("a\n{{ if }}", "template: __alert_A:2: missing value for if");
    check("a\n{{ if true\n}}\n{{ end", "template: __alert_A:4: unclosed action");
    check("{{ \"a\n", "template: __alert_A:1: unterminated quoted string");
    check("{{ foo }}", "template: __alert_A:1: function \"foo\" not defined");
}

#[test]
fn a_percent_sign_in_the_name_of_an_alert_is_a_format_as_in_go() {
    assert_eq!(expand("90%", "{{ foo }}"), "template: __alert_90%!:(string=foo)1: function %!q(MISSING) not defined");
}

#[test]
fn printf_has_the_verbs_of_go() {
    check(
        "{{ printf \"%6.2f|%-5d|%05d|%+.1e|%x|%q\" 3.14159 7 42 12345.678 \"ab\" \"c\" }}",
        "  3.14|7    |00042|+1.2e+04|6162|\"c\"",
    );
    check("{{ printf \"%d %s\" 1.5 }}", "%!d(float64=1.5) %!s(MISSING)");
    check("{{ printf \"%.2w %#.1v\" \"abc\" \"def\" }}", "%!w(string=ab) \"d\"");
}

#[test]
fn titles_begin_words_with_capitals() {
    check("{{ title \"it's web-1.example.com, a_b c1d ßa カーa\" }}", "It's Web-1.Example.com, A_b C1d Ssa カーA");
}
