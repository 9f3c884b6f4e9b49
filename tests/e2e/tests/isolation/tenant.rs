//! A tenant of the test: its credentials, and the secrets by which its data is recognised.

use sha2::{Digest, Sha256};

pub(super) type Headers = Vec<(&'static str, String)>;

pub(super) const PERMISSIONS: [&str; 5] = ["read", "write", "rules", "admin", "backup"];

/// How a tenant identifies itself.
#[derive(Clone, Copy, Debug)]
pub(super) enum Login {
    Bearer,
    BearerAndHeader,
    /// The token is the password of basic authentication.
    Password,
    /// Needs `trust_header`.
    Header,
}

#[derive(Clone, Debug)]
pub(super) struct Tenant {
    /// In requests and in the file.
    pub(super) name: String,
    /// In blocks.
    pub(super) stored_name: String,
    /// Part of its names of metrics, labels, jobs and rules, of its label values and help texts, and of a named
    /// tenant's name.
    pub(super) word: &'static str,
    /// The value of its samples.
    pub(super) value: u32,
    /// The ids of its blocks.
    pub(super) blocks: Vec<String>,
    login: Login,
}

impl Tenant {
    /// Two named tenants, and the default tenant.
    pub(super) fn three(default_name: &str, logins: [Login; 3]) -> [Tenant; 3] {
        let tenant = |name: &str, stored_name: &str, word, value, login| {
            let name = name.to_owned();
            let stored_name = stored_name.to_owned();
            Tenant { name, stored_name, word, value, blocks: Vec::new(), login }
        };
        [
            tenant("team-amber", "team-amber", "amber", 731_942_857, logins[0]),
            tenant("team-birch", "team-birch", "birch", 842_753_169, logins[1]),
            tenant(default_name, "anonymous", "cedar", 953_864_271, logins[2]),
        ]
    }

    pub(super) fn is_default(&self) -> bool {
        self.stored_name == "anonymous"
    }

    /// Replaces `WORD`, `VALUE` and `TENANT`.
    pub(super) fn fill(&self, text: &str) -> String {
        text.replace("WORD", self.word).replace("VALUE", &self.value.to_string()).replace("TENANT", &self.name)
    }

    /// The credentials with all permissions.
    pub(super) fn headers(&self) -> Headers {
        let token = self.token("all");
        let header = ("X-Scope-OrgID", self.name.clone());
        match self.login {
            Login::Bearer => vec![bearer(&token)],
            Login::BearerAndHeader => vec![bearer(&token), header],
            Login::Password => vec![("Authorization", format!("Basic {}", base64(&format!("{}:{token}", self.name))))],
            Login::Header => vec![header],
        }
    }

    /// The token `all` has all permissions, `no-read` all others, and so on.
    pub(super) fn token(&self, name: &str) -> String {
        format!("token-{}-{name}", self.word)
    }

    /// The list `tokens` of the file.
    pub(super) fn tokens(&self) -> String {
        let entry = |name: &str, lacking: &str| {
            let permissions = Vec::from_iter(PERMISSIONS.into_iter().filter(|right| *right != lacking)).join(", ");
            format!(
                "{{name: {name}-of-{}, sha256: '{}', rights: [{permissions}]}}",
                self.word,
                harness::hex(&Sha256::digest(self.token(name)))
            )
        };
        let partial = PERMISSIONS.map(|right| entry(&format!("no-{right}"), right));
        format!("[{}, {}]", entry("all", ""), partial.join(", "))
    }

    /// Whether a response has the value: as text, in protobuf, or as the first value of a chunk.
    pub(super) fn has_value_in(&self, response: &[u8]) -> bool {
        let text = self.value.to_string();
        let float = f64::from(self.value);
        let forms = [text.into_bytes(), float.to_le_bytes().into(), float.to_be_bytes().into()];
        // Annotations and the format of `/federate` may have an exponent.
        let digits = format!("{float:e}").replace("e8", "e").into_bytes();
        forms.iter().chain([&digits]).any(|form| contains(response, form))
    }

    /// A secret of this tenant that a response has.
    pub(super) fn secret_in(&self, response: &[u8]) -> Option<String> {
        let mut texts = self.blocks.iter().map(String::as_str).chain([self.word]);
        let text = texts.find(|text| contains(response, text.as_bytes())).map(str::to_owned);
        text.or_else(|| self.has_value_in(response).then(|| self.value.to_string()))
    }
}

pub(super) fn bearer(token: &str) -> (&'static str, String) {
    ("Authorization", format!("Bearer {token}"))
}

pub(super) fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn base64(text: &str) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let group = |bytes: &[u8]| {
        let bits = (0..3).fold(0, |bits, n| bits << 8 | usize::from(bytes.get(n).copied().unwrap_or(0)));
        [0, 1, 2, 3].map(|n| if n <= bytes.len() { char::from(DIGITS[bits >> (18 - 6 * n) & 63]) } else { '=' })
    };
    text.as_bytes().chunks(3).flat_map(group).collect()
}
