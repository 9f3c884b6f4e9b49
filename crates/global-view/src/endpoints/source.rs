//! One way to find endpoints: an address, a name in the DNS, or a mechanism of discovery.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{DnsDiscovery, DnsRecordType, EndpointConfig, ServiceDiscovery};
use discovery::{Discovery, TargetGroups};
use httpclient::Client;
use model::{DurationMs, LabelsBuilder};
use parking_lot::Mutex;
use process::task;
use relabel::{Rule, Verdict};
use tokio::time::Instant;

use super::Limits;
use super::call::CallTracker;
use super::coverage::Ring;
use super::endpoint::Endpoint;
use super::metrics::CallMetrics;
use crate::ReplicaLabels;

/// How often `dns+` and `dnssrv+` are looked up, as in Thanos.
const DNS_INTERVAL: DurationMs = DurationMs::secs(30);
/// How soon the failure of a mechanism, or its end, is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is no address of an endpoint: write HOST:PORT, dns+HOST:PORT or dnssrv+NAME")]
pub struct AddressError(String);

/// Checks a value of `--endpoint`.
pub fn check_address(text: &str) -> Result<(), AddressError> {
    Mechanism::parse(text).map(drop)
}

#[derive(Clone, PartialEq)]
enum Mechanism {
    Address(String),
    /// `HOST:PORT`, looked up as the system does it.
    Host(String),
    /// A discovery mechanism, and optionally a port that replaces the discovered ports.
    Discovery(ServiceDiscovery, Option<u16>),
}

impl Mechanism {
    fn parse(text: &str) -> Result<Mechanism, AddressError> {
        let is_plain = |name: &str| !name.is_empty() && !name.contains(['/', '@', '+', '?', '#', ' ']);
        let has_port = |address: &str| {
            address.rsplit_once(':').is_some_and(|(host, port)| is_plain(host) && port.parse::<u16>().is_ok())
        };
        match text.split_once('+') {
            None if has_port(without_scheme(text)) => Ok(Mechanism::Address(text.to_owned())),
            Some(("dns", address)) if has_port(address) => Ok(Mechanism::Host(address.to_owned())),
            Some(("dnssrv" | "dnssrvnoa", name)) if has_port(name) || is_plain(name) && !name.contains(':') => {
                let (name, port) = name.rsplit_once(':').map_or((name, None), |(name, port)| (name, port.parse().ok()));
                let names = vec![name.to_owned()];
                let dns = DnsDiscovery { names, record: DnsRecordType::Srv, port: 0, refresh_interval: DNS_INTERVAL };
                Ok(Mechanism::Discovery(ServiceDiscovery::Dns(dns), port))
            }
            _ => Err(AddressError(text.to_owned())),
        }
    }
}

fn without_scheme(address: &str) -> &str {
    ["http://", "https://"].into_iter().find_map(|scheme| address.strip_prefix(scheme)).unwrap_or(address)
}

/// The start of an endpoint's URLs. An address can turn TLS on, but not off.
fn origin(address: &str, scheme: &str) -> String {
    let scheme = if address.starts_with("https://") { "https" } else { scheme };
    format!("{scheme}://{}", without_scheme(address).trim_end_matches('/'))
}

/// What all sources of a process share.
#[derive(Clone)]
pub(crate) struct SourceDependencies {
    pub(crate) limits: Limits,
    pub(crate) metrics: CallMetrics,
    pub(crate) replica_labels: ReplicaLabels,
}

/// A reload keeps the sources whose settings are equal.
#[derive(Clone, PartialEq)]
pub(crate) struct SourceSettings {
    mechanism: Mechanism,
    /// The entry without its addresses and mechanisms.
    entry: EndpointConfig,
    ring: Option<Ring>,
}

impl SourceSettings {
    /// The sources of an entry, each with a name for messages.
    pub(crate) fn from_entry(
        mut entry: EndpointConfig,
        name: &str,
    ) -> Result<Vec<(String, SourceSettings)>, AddressError> {
        let addresses = std::mem::take(&mut entry.addresses);
        let mechanisms = std::mem::take(&mut entry.service_discoveries);
        let ring = (entry.missing_max > 0).then(|| Ring { name: name.to_owned(), missing_max: entry.missing_max });
        let mut all = Vec::new();
        for address in addresses {
            let mechanism = Mechanism::parse(&address)?;
            let entry = EndpointConfig { relabel_configs: Vec::new(), ..entry.clone() };
            all.push((address, SourceSettings { mechanism, entry, ring: ring.clone() }));
        }
        let settings = |mechanism| SourceSettings {
            mechanism: Mechanism::Discovery(mechanism, None),
            entry: entry.clone(),
            ring: ring.clone(),
        };
        all.extend(mechanisms.into_iter().map(|mechanism| (name.to_owned(), settings(mechanism))));
        Ok(all)
    }
}

/// Dropping it ends its tasks.
pub(crate) struct EndpointSource {
    pub(crate) settings: SourceSettings,
    pub(crate) list: Arc<SourceEndpoints>,
    _task: Option<task::Owned>,
}

/// What a source has found.
pub(crate) struct SourceEndpoints {
    pub(crate) name: String,
    entry: EndpointConfig,
    ring: Option<Ring>,
    client: Arc<Client>,
    shared: SourceDependencies,
    /// Taken before the lock of an endpoint.
    found: Mutex<EndpointList>,
}

#[derive(Default)]
struct EndpointList {
    /// The endpoints by address, each with the task that follows it unless discovery has dropped it.
    endpoints: BTreeMap<String, (Arc<Endpoint>, Option<task::Owned>)>,
    has_list: bool,
    is_cut: bool,
    /// Why the last lookup failed.
    error: Option<String>,
}

impl EndpointSource {
    /// Fixed addresses are known when this returns.
    pub(crate) fn start(
        name: String,
        settings: SourceSettings,
        dependencies: &discovery::Dependencies,
        shared: SourceDependencies,
    ) -> Result<EndpointSource, active_config::ReloadCause> {
        let SourceSettings { mechanism, entry, ring } = settings.clone();
        let client = Client::new(&entry.http_client, &dependencies.environment, &dependencies.user_agent)?.for_grpc();
        let rules = relabel::compile(&entry.relabel_configs)?;
        let list =
            Arc::new(SourceEndpoints { name, entry, ring, client: Arc::new(client), shared, found: Mutex::default() });
        let task = match mechanism {
            Mechanism::Address(address) => {
                list.replace([address].into());
                None
            }
            Mechanism::Host(host) => Some(task::spawn_owned("endpoints", list.clone().follow_host(host))),
            Mechanism::Discovery(mechanism, port) => {
                // The mechanism gets its own problem registry, so that a failure can be distinguished from an empty
                // result.
                let shared = discovery::SharedDiscovery::default();
                let config = list.name.clone();
                let dependencies = discovery::Dependencies { shared, config, ..dependencies.clone() };
                let problems = health::ProblemRegistry::default();
                dependencies.report_problems(&problems);
                let reads_files = matches!(mechanism, ServiceDiscovery::File(_));
                let discovery = Discovery::start(&[mechanism], &dependencies)?;
                let mut follower =
                    Follower { list: list.clone(), discovery, rules, port, problems, reads_files, seen: None };
                follower.update();
                Some(task::spawn_owned("endpoints", follower.run()))
            }
        };
        Ok(EndpointSource { settings, list, _task: task })
    }
}

impl SourceEndpoints {
    /// The endpoints, including those that discovery has dropped recently.
    pub(crate) fn endpoints(&self) -> Vec<Arc<Endpoint>> {
        let mut found = self.found.lock();
        let is_expired = |dropped: Instant| dropped.elapsed() >= self.shared.limits.dropped_for;
        found.endpoints.retain(|_, (endpoint, _)| !endpoint.state.lock().dropped.is_some_and(is_expired));
        found.endpoints.values().map(|(endpoint, _)| endpoint.clone()).collect()
    }

    pub(crate) fn forget_dropped(&self, address: &str) {
        let mut found = self.found.lock();
        if found.endpoints.get(address).is_some_and(|(endpoint, _)| endpoint.state().dropped.is_some()) {
            found.endpoints.remove(address);
        }
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.found.lock().error.clone()
    }

    /// The warning of every query while there may be endpoints that are not listed.
    pub(crate) fn warning(&self) -> Option<String> {
        let found = self.found.lock();
        let name = &self.name;
        if found.is_cut {
            return Some(format!(
                "{name} has more than {} endpoints; the others are not read",
                self.shared.limits.listed_max
            ));
        }
        let cause = found.error.as_deref().unwrap_or("it has not finished yet");
        (!found.has_list)
            .then(|| format!("discovery of {name} has no list of endpoints, their samples are missing: {cause}"))
    }

    fn replace(&self, addresses: BTreeSet<String>) {
        let mut found = self.found.lock();
        (found.has_list, found.is_cut) = (true, addresses.len() > self.shared.limits.listed_max);
        let addresses: BTreeSet<String> = addresses.into_iter().take(self.shared.limits.listed_max).collect();
        let mut dropped = Vec::new();
        for (address, (endpoint, task)) in found.endpoints.iter_mut().filter(|(known, _)| !addresses.contains(*known)) {
            *task = None;
            dropped.push((*endpoint.state.lock().dropped.get_or_insert_with(Instant::now), address.clone()));
        }
        // Keep the endpoints that were dropped last, so that their warnings continue.
        dropped.sort();
        for (_, address) in dropped.iter().rev().skip(self.shared.limits.listed_max) {
            found.endpoints.remove(address);
        }
        for address in addresses {
            let new = || (self.endpoint(address.clone()), None);
            let (endpoint, task) = found.endpoints.entry(address.clone()).or_insert_with(new);
            if task.is_none() {
                endpoint.state.lock().dropped = None;
                let endpoint = endpoint.clone();
                *task = Some(task::spawn_owned("endpoints", async move {
                    while task::survive("probe of an endpoint", endpoint.clone().follow()).await.is_none() {}
                }));
            }
        }
    }

    fn endpoint(&self, address: String) -> Arc<Endpoint> {
        Arc::new(Endpoint {
            origin: origin(&address, &self.entry.scheme),
            address,
            group: self.entry.group.clone(),
            ring: self.ring.clone(),
            client: self.client.clone(),
            discovered: Instant::now(),
            limits: self.shared.limits,
            calls: CallTracker::new(self.shared.metrics.clone()),
            replica_labels: self.shared.replica_labels.clone(),
            targets: Mutex::default(),
            state: Mutex::default(),
        })
    }

    async fn follow_host(self: Arc<SourceEndpoints>, host: String) {
        loop {
            let addresses = tokio::net::lookup_host(&host).await;
            let error = addresses.map(|all| self.replace(all.map(|address| address.to_string()).collect())).err();
            let pause = if error.is_some() { self.shared.limits.info_interval } else { DNS_INTERVAL.to_std() };
            self.found.lock().error = error.map(|e| format!("look up {host}: {e}"));
            tokio::time::sleep(pause).await;
        }
    }
}

/// Keeps a list equal to what a mechanism finds.
struct Follower {
    list: Arc<SourceEndpoints>,
    discovery: Discovery,
    rules: Vec<Rule>,
    port: Option<u16>,
    problems: health::ProblemRegistry,
    reads_files: bool,
    /// The target groups from which the list was last built.
    seen: Option<TargetGroups>,
}

impl Follower {
    async fn run(mut self) {
        let mut known = self.discovery.known();
        // The first change may have come before this subscription.
        known.mark_changed();
        while !matches!(tokio::time::timeout(CHECK_INTERVAL, known.changed()).await, Ok(Err(_))) {
            self.update();
        }
    }

    fn update(&mut self) {
        let known = self.discovery.known().borrow().clone();
        let mut error = self.problems.own(process::clock::now()).pop().map(|listed| listed.problem.description);
        let is_empty = known.groups.iter().all(|group| group.targets.is_empty());
        // Files that are missing or invalid are only logged.
        if self.reads_files && known.is_complete && is_empty && self.seen.is_none() {
            error = Some("no file has listed an endpoint".to_owned());
        }
        let is_list = self.seen.is_some() || !is_empty || known.is_complete && error.is_none();
        if is_list && self.seen.as_ref().is_none_or(|seen| !Arc::ptr_eq(&seen.groups, &known.groups)) {
            self.list.replace(self.addresses(&known));
            self.seen = Some(known);
        }
        self.list.found.lock().error = error;
    }

    fn addresses(&self, known: &TargetGroups) -> BTreeSet<String> {
        let mut addresses = BTreeSet::new();
        for group in known.groups.iter() {
            for target in &group.targets {
                let mut labels = LabelsBuilder::default();
                let of_group = group.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
                for (name, value) in of_group.chain(target.iter().map(|label| (label.name, label.value))) {
                    labels.set(name, value);
                }
                if relabel::process(&self.rules, &mut labels) != Verdict::Drop {
                    addresses.insert(with_port(labels.get("__address__"), self.port));
                }
            }
        }
        addresses
    }
}

fn with_port(address: &str, port: Option<u16>) -> String {
    address.rsplit_once(':').zip(port).map_or_else(|| address.to_owned(), |((host, _), port)| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_behind_the_name_of_srv_records_replaces_theirs() {
        let Ok(Mechanism::Discovery(ServiceDiscovery::Dns(dns), port)) = Mechanism::parse("dnssrv+_grpc._tcp.a:7")
        else {
            panic!("it is refused")
        };
        assert_eq!(dns.names, ["_grpc._tcp.a"]);
        assert_eq!(with_port("b:1", port), "b:7");
        assert!(check_address("dnssrv+a:b").is_err());
    }

    #[test]
    fn the_scheme_of_an_address_is_no_host_and_never_turns_tls_off() {
        for (address, scheme, expected) in [
            ("a:1", "http", "http://a:1"),
            ("http://a:1", "http", "http://a:1"),
            ("https://a:1", "http", "https://a:1"),
            ("http://a:1", "https", "https://a:1"),
        ] {
            check_address(address).unwrap();
            assert_eq!(origin(address, scheme), expected);
        }
    }
}
