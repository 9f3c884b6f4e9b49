//! `serverset_sd_configs` and `nerve_sd_configs`.

use model::DurationMs;

use crate::raw::discovery::RawDiscoveries;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZooKeeperDiscovery {
    pub format: MemberFormat,
    /// Hosts, with or without a port. Not empty.
    pub servers: Vec<String>,
    /// The roots of the trees with members. Each starts with `/`.
    pub paths: Vec<String>,
    /// The requested session timeout.
    pub timeout: DurationMs,
}

/// How a znode describes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFormat {
    Nerve,
    Serverset,
}

impl MemberFormat {
    pub fn name(self) -> &'static str {
        match self {
            MemberFormat::Nerve => "nerve",
            MemberFormat::Serverset => "serverset",
        }
    }
}

impl ZooKeeperDiscovery {
    pub(super) fn from_raw(raw: &RawDiscoveries) -> impl Iterator<Item = ZooKeeperDiscovery> {
        let nerve = raw.nerve_sd_configs.iter().flatten();
        let nerve = nerve.map(|sd| (MemberFormat::Nerve, &sd.servers, &sd.paths, sd.timeout));
        let serverset = raw.serverset_sd_configs.iter().flatten();
        let serverset = serverset.map(|sd| (MemberFormat::Serverset, &sd.servers, &sd.paths, sd.timeout));
        nerve.chain(serverset).map(|(format, servers, paths, timeout)| ZooKeeperDiscovery {
            format,
            servers: servers.clone(),
            paths: paths.clone(),
            timeout,
        })
    }
}
