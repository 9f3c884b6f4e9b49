//! Signs requests to Amazon's services. Source: "Signature Version 4" of the AWS documentation.

use aws_lc_rs::{digest, hmac};
use config::Secret;
use model::TimestampMs;

/// A key and what belongs to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsKeys {
    /// The id of the key.
    pub id: String,
    /// The secret of the key.
    pub secret: Secret,
    /// For keys that were lent for a while.
    pub token: Option<Secret>,
}

/// A form that is posted to the root of a service.
pub(super) struct Form<'a> {
    pub(super) host: &'a str,
    pub(super) region: &'a str,
    /// `ec2`, `sts`
    pub(super) service: &'a str,
    pub(super) body: &'a str,
}

pub(super) const CONTENT_TYPE: &str = "application/x-www-form-urlencoded";

/// The headers that a request needs besides `Content-Type` and `Host`.
pub(super) fn headers(form: &Form<'_>, keys: &AwsKeys, now: TimestampMs) -> Vec<(&'static str, String)> {
    let Form { host, region, service, body } = form;
    let at = compact_date(now);
    let day = &at[..8];
    let mut headers = vec![("x-amz-date", at.clone())];
    headers.extend(keys.token.as_ref().map(|token| ("x-amz-security-token", token.reveal().to_owned())));
    let mut signed = vec![("content-type", CONTENT_TYPE), ("host", host)];
    signed.extend(headers.iter().map(|(name, value)| (*name, value.as_str())));
    let names: Vec<&str> = signed.iter().map(|(name, _)| *name).collect();
    let names = names.join(";");
    let lines: String = signed.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let request = format!("POST\n/\n\n{lines}\n{names}\n{}", sha256(body));
    let scope = format!("{day}/{region}/{service}/aws4_request");
    let text = format!("AWS4-HMAC-SHA256\n{at}\n{scope}\n{}", sha256(&request));
    let mut key = format!("AWS4{}", keys.secret.reveal()).into_bytes();
    for part in [day, region, service, "aws4_request", &text] {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
    }
    let (id, signature) = (&keys.id, hex(&key));
    let value = format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
    headers.push(("authorization", value));
    headers
}

/// `20261224T150051Z`
fn compact_date(at: TimestampMs) -> String {
    let date = model::date::format(at);
    let seconds = date.split(['.', 'Z']).next().unwrap_or_default();
    seconds.replace(['-', ':'], "") + "Z"
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `post-x-www-form-urlencoded` of Amazon's test suite.
    #[test]
    fn a_form_is_signed_as_amazon_signs_it() {
        let secret = Secret::new("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY");
        let mut keys = AwsKeys { id: "AKIDEXAMPLE".to_owned(), secret, token: None };
        let form =
            Form { host: "example.amazonaws.com", region: "us-east-1", service: "service", body: "Param1=value1" };
        let now = TimestampMs(1_440_938_160_123);
        let signed = headers(&form, &keys, now);
        assert_eq!(signed[0], ("x-amz-date", "20150830T123600Z".to_owned()));
        let expected = "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
                        SignedHeaders=content-type;host;x-amz-date, \
                        Signature=ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
        assert_eq!(signed[1], ("authorization", expected.to_owned()));
        keys.token = Some(Secret::new("t"));
        assert!(headers(&form, &keys, now)[2].1.contains("host;x-amz-date;x-amz-security-token,"));
    }
}
