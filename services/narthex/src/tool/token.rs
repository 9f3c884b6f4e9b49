//! `narthex tool token`: the command line.

use std::io;

use clap::Args;
use config::tenants::Permission;
use tool::{CommandOutcome, Console};

#[derive(Args, Debug, Clone)]
pub(super) struct NewToken {
    /// Name of the client that uses the token.
    #[arg(long = "name", value_name = "NAME", default_value = "client")]
    name: String,
    /// The token's permissions: read, write, rules, admin, upload, backup.
    #[arg(long = "rights", value_name = "RIGHT,…", value_delimiter = ',', default_value = "read", value_parser = parse_permission)]
    rights: Vec<Permission>,
}

impl NewToken {
    pub(super) fn run(&self, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        // This generator is a cryptographic one, seeded by the operating system.
        tool::token::run(&self.name, &self.rights, rand::random(), tenant_access::token_hash, console)
    }
}

fn parse_permission(name: &str) -> Result<Permission, &'static str> {
    Permission::from_name(name).ok_or("expected read, write, rules, admin, upload or backup")
}
