//! `ec2_sd_configs`: instances of Amazon EC2 become targets. Source: `discovery/aws/ec2.go` of Prometheus.

pub(crate) mod response;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use cloud_login::aws::{AssumedRole, AwsEnvironment, AwsIdentity, Credential, Credentials};
use config::Ec2Discovery;
use httpclient::header::CONTENT_TYPE;
use httpclient::{BodyError, Client, FetchError, HeaderMap, HeaderValue, Method, UnsupportedOption};
use model::{Labels, LabelsBuilder};
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::Dependencies;
use crate::group::OriginTargets;
use crate::label_names::{enclosed, host_and_port, sanitized};
use crate::query::query;
use response::{Instance, Instances, Interface, Problem, Zones};

/// Maximum length of a response. Protects memory.
const BODY_BYTES_MAX: usize = 256 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of pages in a list. A page has up to a thousand instances.
const PAGES_MAX: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Ec2Error {
    #[error("the process cannot sign requests")]
    NoAws,
    #[error("{0}")]
    Credentials(#[from] cloud_login::aws::Error),
    #[error("{0}")]
    Fetch(#[from] FetchError),
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("read the response: {0}")]
    Xml(#[from] quick_xml::DeError),
    #[error("{action}: HTTP status {status}: {code}: {message}")]
    Rejected { action: String, status: String, code: String, message: String },
    #[error("no response")]
    Timeout,
    #[error("the list has more than {PAGES_MAX} pages")]
    TooLong,
    #[error("the next page is one that was already read")]
    RepeatedPage,
}

/// A client of the EC2 API.
pub(crate) struct Ec2 {
    discovery: Ec2Discovery,
    client: Client,
    aws: Option<(AwsEnvironment, Credentials)>,
    /// Ids of availability zones by name. Read once, as in Prometheus.
    zones: Option<HashMap<String, String>>,
}

impl Ec2 {
    pub(crate) fn new(discovery: Ec2Discovery, dependencies: &Dependencies) -> Result<Ec2, UnsupportedOption> {
        let client = dependencies.client(&discovery.http_client)?;
        let aws = credentials(&discovery, dependencies)?;
        Ok(Ec2 { discovery, client, aws, zones: None })
    }

    /// Fetches all targets.
    pub(crate) async fn refresh(&mut self) -> Result<Vec<OriginTargets>, Ec2Error> {
        let (environment, credentials) = self.aws.as_ref().ok_or(Ec2Error::NoAws)?;
        if self.discovery.region.is_empty() {
            self.discovery.region = credentials.region().await?;
        }
        let region = self.discovery.region.clone();
        let url = service_url(&self.discovery.endpoint, environment, "ec2", &region);
        let service = Service { client: &self.client, credentials, url, region: &region };
        if self.zones.is_none() {
            match service.post::<Zones>("DescribeAvailabilityZones", &[]).await {
                Ok(zones) => {
                    let zones = zones.availability_zone_info.item.into_iter();
                    self.zones = Some(zones.map(|zone| (zone.zone_name, zone.zone_id)).collect());
                }
                Err(error) => warn!(%error, "read availability zones failed; the label for their ids is missing"),
            }
        }
        let mut targets = Vec::new();
        let mut page = String::new();
        let mut followed = HashSet::new();
        for _ in 0..PAGES_MAX {
            let mut parameters = filters(&self.discovery.filters);
            if !page.is_empty() {
                parameters.push(("NextToken".to_owned(), page.clone()));
            }
            let instances: Instances = service.post("DescribeInstances", &parameters).await?;
            for reservation in &instances.reservation_set.item {
                let of_reservation = reservation.instances_set.item.iter();
                targets.extend(of_reservation.filter_map(|i| self.target(i, &reservation.owner_id, &region)));
            }
            page = instances.next_token;
            if page.is_empty() {
                return Ok(vec![OriginTargets { origin: region, targets }]);
            }
            if !followed.insert(page.clone()) {
                return Err(Ec2Error::RepeatedPage);
            }
        }
        Err(Ec2Error::TooLong)
    }

    fn target(&self, instance: &Instance, owner: &str, region: &str) -> Option<Labels> {
        let (primary, all) = ipv6_addresses(instance);
        let default_ipv6 = primary.iter().chain(&all).find(|address| !address.is_empty());
        let address = Some(&instance.private_ip_address).filter(|address| !address.is_empty()).or(default_ipv6)?;
        let zone = &instance.placement.availability_zone;
        let mut labels = LabelsBuilder::default();
        for (name, value) in [
            ("instance_id", instance.instance_id.as_str()),
            ("region", region),
            ("owner_id", owner),
            ("private_ip", &instance.private_ip_address),
            ("private_dns_name", &instance.private_dns_name),
            ("platform", &instance.platform),
            ("public_ip", &instance.public_ip_address),
            ("public_dns_name", if instance.public_ip_address.is_empty() { "" } else { &instance.public_dns_name }),
            ("default_ipv6_address", default_ipv6.map_or("", |address| address)),
            ("primary_ipv6_addresses", &enclosed(&primary, ",")),
            ("ipv6_addresses", &enclosed(&all, ",")),
            ("ami", &instance.image_id),
            ("availability_zone", zone),
            ("availability_zone_id", self.zones.as_ref().and_then(|zones| zones.get(zone)).map_or("", |id| id)),
            ("instance_state", &instance.instance_state.name),
            ("instance_type", &instance.instance_type),
            ("instance_lifecycle", &instance.instance_lifecycle),
            ("architecture", &instance.architecture),
            ("vpc_id", &instance.vpc_id),
        ] {
            labels.set(&format!("__meta_ec2_{name}"), value);
        }
        if !instance.vpc_id.is_empty() {
            let mut subnets: Vec<String> = Vec::new();
            for interface in connected(instance) {
                if !subnets.contains(&interface.subnet_id) {
                    subnets.push(interface.subnet_id.clone());
                }
            }
            labels.set("__meta_ec2_primary_subnet_id", &instance.subnet_id);
            labels.set("__meta_ec2_subnet_id", &format!(",{},", subnets.join(",")));
        }
        for tag in &instance.tag_set.item {
            labels.set(&format!("__meta_ec2_tag_{}", sanitized(&tag.key)), &tag.value);
        }
        Some(labels.set("__address__", &host_and_port(address, self.discovery.port)).build())
    }
}

pub(crate) const EC2_VERSION: &str = "2016-11-15";

/// `None` if the process has no environment for AWS.
pub(crate) fn credentials(
    discovery: &Ec2Discovery,
    dependencies: &Dependencies,
) -> Result<Option<(AwsEnvironment, Credentials)>, UnsupportedOption> {
    let Some(aws) = &dependencies.aws else { return Ok(None) };
    let credentials = Credentials::new(identity(discovery), aws, &discovery.http_client, &dependencies.environment)?;
    Ok(Some((aws.clone(), credentials)))
}

pub(crate) fn service_url(configured: &str, environment: &AwsEnvironment, service: &str, region: &str) -> String {
    let endpoint = match configured {
        "" => environment.endpoint(service, region),
        endpoint if endpoint.contains("://") => endpoint.to_owned(),
        host => format!("https://{host}"),
    };
    format!("{}/", endpoint.trim_end_matches('/'))
}

fn identity(discovery: &Ec2Discovery) -> AwsIdentity {
    let Ec2Discovery { access_key, secret_key, profile, role_arn, external_id, .. } = discovery;
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let keys = given(access_key).zip(given(secret_key.reveal()));
    AwsIdentity {
        keys: keys.map(|(access_key_id, secret_access_key)| Credential {
            access_key_id,
            secret_access_key,
            ..Credential::default()
        }),
        profile: given(profile),
        role: given(role_arn).map(|arn| AssumedRole { arn, external_id: given(external_id) }),
    }
}

/// Encodes filters as parameters: `Filter.1.Name=…&Filter.1.Value.1=…`.
pub(crate) fn filters(filters: &[(String, Vec<String>)]) -> Vec<(String, String)> {
    let mut parameters = Vec::new();
    for (at, (name, values)) in filters.iter().enumerate() {
        parameters.push((format!("Filter.{}.Name", at + 1), name.clone()));
        let values = values.iter().enumerate();
        parameters.extend(values.map(|(of, value)| (format!("Filter.{}.Value.{}", at + 1, of + 1), value.clone())));
    }
    parameters
}

/// Interfaces in a subnet.
fn connected(instance: &Instance) -> impl Iterator<Item = &Interface> {
    instance.network_interface_set.item.iter().filter(|interface| !interface.subnet_id.is_empty())
}

/// The primary IPv6 addresses by the number of their device, with gaps, and all of them.
fn ipv6_addresses(instance: &Instance) -> (Vec<String>, Vec<String>) {
    /// Instances have at most a few dozen interfaces.
    const DEVICES_MAX: usize = 1000;
    let mut primary = Vec::new();
    let mut all = Vec::new();
    for interface in connected(instance).filter(|_| !instance.vpc_id.is_empty()) {
        for address in &interface.ipv6_addresses_set.item {
            all.push(address.ipv6_address.clone());
            let device = interface.attachment.device_index;
            if address.is_primary_ipv6 && device < DEVICES_MAX {
                primary.resize(primary.len().max(device + 1), String::new());
                primary[device].clone_from(&address.ipv6_address);
            }
        }
    }
    (primary, all)
}

/// The EC2 API of a region.
struct Service<'a> {
    client: &'a Client,
    credentials: &'a Credentials,
    url: String,
    region: &'a str,
}

impl Service<'_> {
    async fn post<T: DeserializeOwned>(&self, action: &str, parameters: &[(String, String)]) -> Result<T, Ec2Error> {
        let parameters = parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let body = query([("Action", action), ("Version", EC2_VERSION)].into_iter().chain(parameters)).split_off(1);
        let headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))]);
        let headers =
            self.credentials.sign(Method::POST, "ec2", self.region, &self.url, headers, body.as_bytes()).await?;
        let requested = async {
            let response = self.client.send(Method::POST, &self.url, &headers, Bytes::from(body.clone())).await?;
            let code = response.status().as_u16();
            let status = response.status_text();
            Ok::<_, Ec2Error>((code, status, response.read(BODY_BYTES_MAX, 0).await?))
        };
        let (code, status, body) =
            tokio::time::timeout(RESPONSE_TIMEOUT, requested).await.map_err(|_| Ec2Error::Timeout)??;
        let body = String::from_utf8_lossy(&body);
        if code == 200 {
            return Ok(quick_xml::de::from_str(&body)?);
        }
        let problem: Problem = quick_xml::de::from_str(&body).unwrap_or_default();
        let problem = problem.errors.error.unwrap_or_default();
        Err(Ec2Error::Rejected { action: action.to_owned(), status, code: problem.code, message: problem.message })
    }
}

/// Reads a body as a list of instances, for fuzzing.
pub(crate) fn read(body: &[u8]) {
    let instances = quick_xml::de::from_str::<Instances>(&String::from_utf8_lossy(body)).unwrap_or_default();
    for instance in instances.reservation_set.item.iter().flat_map(|reservation| &reservation.instances_set.item) {
        let (primary, all) = ipv6_addresses(instance);
        assert!(primary.iter().all(|address| address.is_empty() || all.contains(address)));
    }
}
