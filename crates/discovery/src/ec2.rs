//! `ec2_sd_configs`: instances of Amazon EC2 become targets. Source: `discovery/aws/ec2.go` of Prometheus.

mod answer;
mod signature;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::url::Url;
use config::{Ec2Discovery, Secret};
use futures::future::BoxFuture;
use httpclient::header::CONTENT_TYPE;
use httpclient::{BodyError, Client, FetchError, HeaderMap, HeaderName, HeaderValue, Method};
use model::{Labels, LabelsBuilder, TimestampMs};
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::label_names::{host_and_port, sanitized};
use crate::poll::OriginTargets;
use crate::query::query;
use answer::{AssumedRole, Instance, Instances, Interface, Problem, Zones};
pub use signature::AwsKeys;
use signature::Form;

/// Longest answer: protects memory.
const BODY_BYTES_MAX: usize = 256 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Pages of a list; a page has up to a thousand instances.
const PAGES_MAX: usize = 10_000;

/// How long the keys of a role are used. They are valid for an hour.
const ROLE_MS: i64 = 30 * 60 * 1000;

/// What Amazon's services need of the process.
pub trait Aws: Send + Sync {
    /// The time that requests are signed with.
    fn now(&self) -> TimestampMs;
    /// The region of the environment.
    fn region(&self) -> Option<String>;
    /// Keys for a client whose configuration has none. The profile may be empty.
    fn keys(&self, profile: &str, region: &str) -> BoxFuture<'static, Result<AwsKeys, String>>;
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Ec2Error {
    #[error("no region is configured: set region, or the variable AWS_REGION")]
    NoRegion,
    #[error("the process cannot sign requests")]
    NoAws,
    #[error("find credentials: {0}")]
    Keys(String),
    #[error("endpoint: {0}")]
    Endpoint(String),
    #[error("{0}")]
    Fetch(#[from] FetchError),
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("read the answer: {0}")]
    Xml(#[from] quick_xml::DeError),
    #[error("{action}: HTTP status {status}: {code}: {message}")]
    Refused { action: String, status: String, code: String, message: String },
    #[error("no answer")]
    Timeout,
    #[error("the list has more than {PAGES_MAX} pages")]
    TooLong,
}

/// A client of the EC2 API.
pub(crate) struct Ec2 {
    pub(crate) discovery: Ec2Discovery,
    pub(crate) client: Client,
    pub(crate) aws: Option<Arc<dyn Aws>>,
    /// Ids of availability zones by name. Read once, as in Prometheus.
    pub(crate) zones: Option<HashMap<String, String>>,
    /// The keys of the role that is assumed, and until when they are used.
    pub(crate) lent: Option<(AwsKeys, TimestampMs)>,
}

impl Ec2 {
    /// All targets.
    pub(crate) async fn ask(&mut self) -> Result<Vec<OriginTargets>, Ec2Error> {
        let aws = self.aws.clone().ok_or(Ec2Error::NoAws)?;
        let configured = Some(self.discovery.region.clone()).filter(|region| !region.is_empty());
        let region = configured.or_else(|| aws.region()).ok_or(Ec2Error::NoRegion)?;
        let keys = self.keys(&*aws, &region).await?;
        let endpoint = match self.discovery.endpoint.as_str() {
            "" => format!("https://ec2.{region}.amazonaws.com"),
            endpoint => endpoint.to_owned(),
        };
        let service = Service { client: &self.client, endpoint, name: "ec2", region: &region, keys, now: aws.now() };
        if self.zones.is_none() {
            match service.post::<Zones>("DescribeAvailabilityZones", EC2_VERSION, &[]).await {
                Ok(zones) => {
                    let zones = zones.availability_zone_info.item.into_iter();
                    self.zones = Some(zones.map(|zone| (zone.zone_name, zone.zone_id)).collect());
                }
                Err(error) => warn!(%error, "read availability zones failed; the label for their ids is missing"),
            }
        }
        let mut targets = Vec::new();
        let mut page = String::new();
        for _ in 0..PAGES_MAX {
            let mut parameters = filters(&self.discovery.filters);
            parameters.extend((!page.is_empty()).then(|| ("NextToken".to_owned(), page.clone())));
            let instances: Instances = service.post("DescribeInstances", EC2_VERSION, &parameters).await?;
            for reservation in &instances.reservation_set.item {
                let of_reservation = reservation.instances_set.item.iter();
                targets.extend(of_reservation.filter_map(|i| self.target(i, &reservation.owner_id, &region)));
            }
            page = instances.next_token;
            if page.is_empty() {
                return Ok(vec![OriginTargets { origin: region, targets }]);
            }
        }
        Err(Ec2Error::TooLong)
    }

    async fn keys(&mut self, aws: &dyn Aws, region: &str) -> Result<AwsKeys, Ec2Error> {
        if let Some((keys, until)) = &self.lent
            && aws.now() < *until
        {
            return Ok(keys.clone());
        }
        let Ec2Discovery { access_key, secret_key, profile, role_arn, external_id, .. } = &self.discovery;
        let keys = if access_key.is_empty() || secret_key.is_empty() {
            aws.keys(profile, region).await.map_err(Ec2Error::Keys)?
        } else {
            AwsKeys { id: access_key.clone(), secret: secret_key.clone(), token: None }
        };
        if role_arn.is_empty() {
            return Ok(keys);
        }
        let endpoint = format!("https://sts.{region}.amazonaws.com");
        let service = Service { client: &self.client, endpoint, name: "sts", region, keys, now: aws.now() };
        let mut parameters =
            vec![("RoleArn".to_owned(), role_arn.clone()), ("RoleSessionName".to_owned(), "narthex".to_owned())];
        parameters.extend((!external_id.is_empty()).then(|| ("ExternalId".to_owned(), external_id.clone())));
        let role: AssumedRole = service.post("AssumeRole", "2011-06-15", &parameters).await?;
        let lent = role.result.credentials;
        let keys = AwsKeys { id: lent.id, secret: Secret::new(lent.secret), token: Some(Secret::new(lent.token)) };
        self.lent = Some((keys.clone(), TimestampMs(aws.now().0.saturating_add(ROLE_MS))));
        Ok(keys)
    }

    fn target(&self, instance: &Instance, owner: &str, region: &str) -> Option<Labels> {
        let (primary, all) = ipv6_addresses(instance);
        let default_ipv6 = primary.iter().chain(&all).find(|address| !address.is_empty());
        let address = Some(&instance.private_ip_address).filter(|address| !address.is_empty()).or(default_ipv6)?;
        let zone = &instance.placement.availability_zone;
        let joined = |texts: &[String]| if texts.is_empty() { String::new() } else { format!(",{},", texts.join(",")) };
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
            ("primary_ipv6_addresses", &joined(&primary)),
            ("ipv6_addresses", &joined(&all)),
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

const EC2_VERSION: &str = "2016-11-15";

/// `Filter.1.Name=…&Filter.1.Value.1=…`
fn filters(filters: &[(String, Vec<String>)]) -> Vec<(String, String)> {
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
    let (mut primary, mut all) = (Vec::new(), Vec::new());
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

/// A service with keys for it.
struct Service<'a> {
    client: &'a Client,
    endpoint: String,
    name: &'a str,
    region: &'a str,
    keys: AwsKeys,
    now: TimestampMs,
}

impl Service<'_> {
    async fn post<T: DeserializeOwned>(
        &self,
        action: &str,
        version: &str,
        parameters: &[(String, String)],
    ) -> Result<T, Ec2Error> {
        let endpoint =
            if self.endpoint.contains("://") { self.endpoint.clone() } else { format!("https://{}", self.endpoint) };
        let url = Url::parse(&endpoint).map_err(|e| Ec2Error::Endpoint(e.to_string()))?;
        let parameters = parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let body = query([("Action", action), ("Version", version)].into_iter().chain(parameters)).split_off(1);
        let form = Form { host: url.host(), region: self.region, service: self.name, body: &body };
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(signature::CONTENT_TYPE));
        for (name, value) in signature::headers(&form, &self.keys, self.now) {
            let mut value = HeaderValue::from_str(&value).map_err(|_| FetchError::Header("the AWS credentials"))?;
            value.set_sensitive(true);
            headers.insert(HeaderName::from_static(name), value);
        }
        let url = format!("{}/", endpoint.trim_end_matches('/'));
        let asked = async {
            let response = self.client.send(Method::POST, &url, &headers, Bytes::from(body.clone())).await?;
            let (code, status) = (response.status().as_u16(), response.status_text());
            Ok::<_, Ec2Error>((code, status, response.read(BODY_BYTES_MAX, 0).await?))
        };
        let (code, status, body) =
            tokio::time::timeout(ANSWER_TIMEOUT, asked).await.map_err(|_| Ec2Error::Timeout)??;
        let body = String::from_utf8_lossy(&body);
        if code == 200 {
            return Ok(quick_xml::de::from_str(&body)?);
        }
        let problem: Problem = quick_xml::de::from_str(&body).unwrap_or_default();
        let problem = problem.errors.error.or(problem.error).unwrap_or_default();
        Err(Ec2Error::Refused { action: action.to_owned(), status, code: problem.code, message: problem.message })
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
