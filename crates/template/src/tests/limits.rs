//! Templates that exceed limits.

use model::{Labels, SampleValue, TimestampMs};

use crate::{AlertData, Environment, ExternalUrl, Template};

fn expand(text: &str) -> Result<String, String> {
    let template = Template::for_alert("A", text).map_err(|e| e.to_string())?;
    let external_url = ExternalUrl::default();
    let query = |_: &str| Ok(Vec::new());
    let environment = Environment { now: TimestampMs(0), external_url: &external_url, query: &query };
    let data = AlertData {
        labels: Labels::empty().into(),
        external_labels: Labels::empty().into(),
        value: SampleValue::Float(1.0),
    };
    template.expand(&data, &environment).map_err(|e| e.to_string())
}

fn check_rejected(text: &str, why: &str) {
    let shown = &text[..text.len().min(80)];
    match expand(text) {
        Ok(out) => panic!("{shown}: {} bytes", out.len()),
        Err(e) => assert!(e.ends_with(why), "{shown}: {}", &e[e.len().saturating_sub(200)..]),
    }
}

#[test]
fn loops_end() {
    check_rejected("{{ range 1000000000000 }}{{ end }}", "more than 4000000 steps");
    check_rejected(
        "{{ define \"a\" }}{{ template \"a\" }}{{ template \"a\" }}{{ end }}{{ template \"a\" }}",
        "depth (100000)",
    );
    check_rejected("{{ range 100000 }}{{ if query \"up\" }}{{ end }}{{ end }}", "more than 4000000 steps");
    check_rejected(
        "{{ range 100000 }}{{ if match (print . \"a+\") \"b\" }}{{ end }}{{ end }}",
        "more than 4000000 steps",
    );
}

#[test]
fn texts_stay_short() {
    let too_long = "the text has more than 1048576 bytes";
    check_rejected("{{ range 10000000 }}0123456789012345678901234567890123456789{{ end }}", too_long);
    check_rejected("{{ $x := \"0123456789\" }}{{ range 100 }}{{ $x = print $x $x }}{{ end }}", too_long);
    check_rejected("{{ printf \"%999999d%999999d\" 1 1 }}", too_long);
    check_rejected("{{ $x := args 1 }}{{ range 40 }}{{ $x = args $x $x }}{{ end }}{{ $x }}", too_long);
    check_rejected("{{ $x := printf \"%100000d\" 1 }}{{ reReplaceAll \"\" $x $x }}", "more than 4000000 steps");
}

#[test]
fn maps_do_not_nest_without_end() {
    check_rejected("{{ $x := 1 }}{{ range 100000 }}{{ $x = args $x }}{{ end }}", "more than 50 maps within each other");
}

#[test]
fn deep_texts_are_rejected_within_the_stack_of_a_thread() {
    let deep = |open: &str, inner: &str, close: &str, n: usize| format!("{}{inner}{}", open.repeat(n), close.repeat(n));
    for n in [190, 100_000] {
        let parentheses = format!("{{{{ {} }}}}", deep("(", "1", ")", n));
        let blocks = deep("{{ if true }}", "1", "{{ end }}", n);
        let elses = format!("{{{{ if false }}}}{}{{{{ else }}}}1{{{{ end }}}}", "{{ else if false }}".repeat(5 * n));
        for text in [parentheses, blocks, elses] {
            if n == 190 {
                assert_eq!(expand(&text).as_deref(), Ok("1"));
            } else {
                check_rejected(&text, "max expression depth exceeded");
            }
        }
    }
}
