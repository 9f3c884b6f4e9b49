//! `dns_sd_configs`: the records of names become targets.

mod message;
mod resolver;

use std::path::PathBuf;

use config::DnsDiscovery;
use futures::StreamExt;
use futures::stream;
use model::{Labels, LabelsBuilder};
use tracing::{error, warn};

use crate::group::OriginTargets;
use crate::label_names::host_and_port;
use crate::metrics::DiscoveryMetrics;
use crate::problems::ProblemSlot;
use message::DnsRecord;
pub(crate) use message::records_in;
use resolver::Resolver;

/// Maximum number of concurrent lookups.
const LOOKUPS_MAX: usize = 16;

/// Where to find the system's DNS servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsServers {
    /// The resolver configuration, `/etc/resolv.conf` by default.
    pub file: PathBuf,
    /// The port of the servers, 53 by default.
    pub port: u16,
}

impl Default for DnsServers {
    fn default() -> DnsServers {
        DnsServers { file: "/etc/resolv.conf".into(), port: 53 }
    }
}

/// The targets of all names that could be looked up.
pub(crate) async fn look_up(
    discovery: &DnsDiscovery,
    servers: &DnsServers,
    metrics: &DiscoveryMetrics,
    problem: &ProblemSlot,
) -> std::io::Result<Vec<OriginTargets>> {
    // The file is read each time, because it changes when the host moves to another network.
    let resolver = Resolver::parse(&tokio::fs::read_to_string(&servers.file).await?, servers.port);
    let resolver = &resolver;
    let lookups = discovery.names.iter().cloned().map(|name| async move {
        metrics.dns_lookups.inc();
        match resolver.look_up(&name, discovery.record).await {
            Ok(records) => {
                let targets = records.iter().filter_map(|record| target(&name, record, discovery.port)).collect();
                Some(OriginTargets { origin: name, targets })
            }
            Err(error) => {
                metrics.dns_failures.inc();
                error!(%error, "DNS lookup failed, the last good targets stay");
                problem.fail_refresh(error);
                None
            }
        }
    });
    let found: Vec<Option<OriginTargets>> = stream::iter(lookups).buffered(LOOKUPS_MAX).collect().await;
    if found.iter().all(Option::is_some) {
        problem.clear();
    }
    Ok(found.into_iter().flatten().collect())
}

fn target(name: &str, record: &DnsRecord, port: i64) -> Option<Labels> {
    let mut labels = LabelsBuilder::default();
    labels.set("__meta_dns_name", name);
    let address = match record {
        DnsRecord::Address(address) => host_and_port(address, port),
        DnsRecord::MailServer(server) => {
            labels.set("__meta_dns_mx_record_target", server);
            host_and_port(server.trim_end_matches('.'), port)
        }
        DnsRecord::NameServer(server) => {
            labels.set("__meta_dns_ns_record_target", server);
            host_and_port(server.trim_end_matches('.'), port)
        }
        DnsRecord::Service { target, port } => {
            labels.set("__meta_dns_srv_record_target", target);
            labels.set("__meta_dns_srv_record_port", &port.to_string());
            host_and_port(target.trim_end_matches('.'), port)
        }
        // The addresses of an alias follow in other records.
        DnsRecord::Alias => return None,
        DnsRecord::Other(number) => {
            warn!(name, record_type = number, "a DNS record of another type is no target");
            return None;
        }
    };
    Some(labels.set("__address__", &address).build())
}
