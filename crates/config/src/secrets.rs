//! Hides passwords and tokens in URLs and headers, for errors and the printed configuration.

use crate::yaml::OutputValue;

/// Stands for a secret in a URL. Source: `URL.Redacted` of `net/url`.
pub(crate) const IN_URL: &str = "xxxxx";
/// Parts of the names of parameters and headers that carry a secret.
const SECRET_WORDS: [&str; 10] =
    ["token", "secret", "pass", "pwd", "key", "auth", "signature", "credential", "cookie", "jwt"];
/// Whole names that carry a secret: InfluxDB's password, and the signature of Azure.
const SECRET_NAMES: [&str; 2] = ["p", "sig"];
/// Headers of `headers` that name a tenant. All others may carry a token.
const TENANT_HEADERS: [&str; 2] = ["x-scope-orgid", "thanos-tenant"];
/// A user name of at least this length without a password is treated as a token.
const TOKEN_BYTES_MIN: usize = 20;

/// Replaces the password of a URL, a token in place of the user, and secret parameters with `mask`.
pub fn without_secrets(url: &str, mask: &str) -> String {
    let start = if url.starts_with("//") { 2 } else { url.find("://").map_or(url.len(), |at| at + 3) };
    let end = url[start..].find(['/', '?', '#']).map_or(url.len(), |at| start + at);
    without_secret_parameters(&without_password(url, start, end, mask), mask)
}

/// Like [`without_secrets`], for a text that is not a valid URL: its password may have any character, and its scheme
/// may be missing.
pub(crate) fn without_possible_secrets(text: &str) -> String {
    let start = text.find("://").map_or(0, |at| at + 3);
    without_secret_parameters(&without_password(text, start, text.len(), IN_URL), IN_URL)
}

/// User and password are before the last `@` from `start` to `end`.
fn without_password(url: &str, start: usize, end: usize, mask: &str) -> String {
    let Some(at) = url[start..end].rfind('@').map(|at| start + at) else { return url.to_owned() };
    let (user, password) = url[start..at].split_once(':').map_or((&url[start..at], None), |(u, p)| (u, Some(p)));
    let is_token = user.len() >= TOKEN_BYTES_MIN && password.is_none_or(str::is_empty);
    let password = password.map_or(String::new(), |_| format!(":{mask}"));
    format!("{}{}{password}{}", &url[..start], if is_token { mask } else { user }, &url[at..])
}

fn without_secret_parameters(url: &str, mask: &str) -> String {
    let Some((before, query)) = url.split_once('?') else { return url.to_owned() };
    let has_password = |value: &str| {
        let value = value.to_ascii_lowercase().replace("%3a", ":").replace("%2f", "/").replace("%40", "@");
        value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'))
    };
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, value)) if !value.is_empty() && (is_secret(name) || has_password(value)) => {
            format!("{name}={mask}")
        }
        _ => pair.to_owned(),
    });
    format!("{before}?{}", pairs.collect::<Vec<_>>().join("&"))
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.contains(&name.as_str()) || SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Hides the secrets of a configuration that are in fields of ordinary text.
pub(crate) fn hide(out: &mut OutputValue) {
    match out {
        OutputValue::Str(text) if text.contains("://") => *text = without_secrets(text, IN_URL),
        OutputValue::Seq(items) | OutputValue::FlowSeq(items) => items.iter_mut().for_each(hide),
        OutputValue::Map(fields) => {
            for (field, value) in fields {
                hide(value);
                let OutputValue::Map(entries) = value else { continue };
                for (name, value) in entries {
                    match (field.as_str(), value) {
                        ("headers", value) if !TENANT_HEADERS.contains(&&*name.to_ascii_lowercase()) => hide_all(value),
                        ("params" | "endpoint_params", value) if is_secret(name) => hide_all(value),
                        ("http_headers", OutputValue::Map(sources)) if is_secret(name) => {
                            let values = sources.iter_mut().filter(|(source, _)| source == "values");
                            values.for_each(|(_, values)| hide_all(values));
                        }
                        _ => {}
                    }
                }
            }
        }
        OutputValue::Str(_) | OutputValue::Plain(_) | OutputValue::Binary(_) => {}
    }
}

fn hide_all(out: &mut OutputValue) {
    match out {
        OutputValue::Seq(items) | OutputValue::FlowSeq(items) => items.iter_mut().for_each(hide_all),
        _ => *out = OutputValue::Str(crate::secret::SHOWN.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Defaults;

    #[test]
    fn passwords_and_tokens_of_urls_are_replaced() {
        for (url, expected) in [
            ("http://u:p@h/a@b?x=1", "http://u:#@h/a@b?x=1"),
            ("http://user@h", "http://user@h"),
            ("https://0123456789abcdefghij@h", "https://#@h"),
            ("http://h/w?db=a&u=b&p=c&API_KEY=d&token=", "http://h/w?db=a&u=b&p=#&API_KEY=#&token="),
            ("http://h/probe?target=pg%3A%2F%2Fu%3Ap%40db&module=m", "http://h/probe?target=#&module=m"),
            ("//u:p@h", "//u:#@h"),
            ("a:b@c", "a:b@c"),
        ] {
            assert_eq!(without_secrets(url, "#"), expected);
        }
    }

    #[test]
    fn neither_the_printed_configuration_nor_its_errors_have_secrets() {
        let parse = |text: &str| crate::parse(text, "", &Defaults::default(), &|_| None);
        let printed = parse(
            "remote_write: [{url: 'http://u:hunter2@h/?token=hunter2', headers: {X-A: hunter2, X-Scope-OrgID: team}}]\n\
             scrape_configs: [{job_name: a, params: {api_key: [hunter2], module: [shown]},\n  \
             http_headers: {X-Api-Key: {values: [hunter2]}}, http_sd_configs: [{url: 'http://u:hunter2@sd/'}],\n  \
             oauth2: {client_id: a, token_url: 'http://u:hunter2@id/', endpoint_params: {password: hunter2}}}]\n",
        );
        let printed = printed.unwrap().to_yaml();
        assert!(!printed.contains("hunter2") && printed.contains(": team") && printed.contains("- shown"), "{printed}");
        for url in ["http://u:hunter2@h:x/", "http://u:hunter2/@h", "http://u:hunter2#%@h", "http://h:x/?key=hunter2"] {
            let error = parse(&format!("remote_write: [{{url: '{url}'}}]")).unwrap_err().to_string();
            assert!(!error.contains("hunter2") && error.contains("xxxxx"), "{error}");
        }
    }
}
