//! `token`: prints a new token, and its entry for the tenants file.

use std::io;

use config::tenants::Permission;

use crate::console::{CommandOutcome, Console};

/// Lets scanners of secrets recognise a token.
const PREFIX: &str = "narthex_";

/// Prints the token in the first line of the output, and the entry in the second. `hash` is that of the server.
pub fn run(
    name: &str,
    permissions: &[Permission],
    random: [u8; 32],
    hash: fn(&[u8]) -> [u8; 32],
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let token = format!("{PREFIX}{}", hex(random));
    let permissions: Vec<&str> =
        Permission::ALL.into_iter().filter(|right| permissions.contains(right)).map(Permission::as_str).collect();
    writeln!(console.err, "The token, which is stored nowhere:")?;
    writeln!(console.out, "{token}")?;
    writeln!(console.err, "Its entry under `tokens:` of a tenant, or under `operator_tokens:`:")?;
    let name = serde_json::Value::from(name);
    let sha256 = hex(hash(token.as_bytes()));
    writeln!(console.out, "- {{name: {name}, sha256: {sha256}, rights: [{}]}}", permissions.join(", "))?;
    Ok(CommandOutcome::Good)
}

fn hex(bytes: [u8; 32]) -> String {
    bytes.map(|byte| format!("{byte:02x}")).concat()
}
