//! `eureka_sd_configs`: instances of Eureka's applications become targets. Source: "Eureka REST operations".

use config::EurekaDiscovery;
use httpclient::UnsupportedOption;
use model::{Labels, LabelsBuilder};
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

use crate::Dependencies;
use crate::group::OriginTargets;
use crate::label_names::{host_and_port, sanitized};
use crate::rest::{RestClient, RestError, RestResponseError};

const PREFIX: &str = "__meta_eureka_app_instance_";

/// The elements of an instance whose text is a label, with the end of the label's name.
const TEXTS: [(&str, &str); 9] = [
    ("healthCheckUrl", "healthcheck_url"),
    ("homePageUrl", "homepage_url"),
    ("hostName", "hostname"),
    ("instanceId", "id"),
    ("ipAddr", "ip_addr"),
    ("secureVipAddress", "secure_vip_address"),
    ("status", "status"),
    ("statusPageUrl", "statuspage_url"),
    ("vipAddress", "vip_address"),
];

pub(crate) struct Eureka {
    url: String,
    client: RestClient,
}

impl Eureka {
    pub(crate) fn new(discovery: &EurekaDiscovery, dependencies: &Dependencies) -> Result<Eureka, UnsupportedOption> {
        let url = format!("{}/apps", discovery.server.trim_end_matches('/'));
        Ok(Eureka { url, client: RestClient::new(&discovery.http_client, None, dependencies)? })
    }

    /// Fetches all targets. Eureka has no pagination.
    pub(crate) async fn refresh(&self) -> Result<Vec<OriginTargets>, RestError> {
        let body = self.client.get(&self.url, "application/xml").await?;
        let targets = targets_in(&body).map_err(|fault| fault.at(&self.url))?;
        Ok(vec![OriginTargets { origin: "eureka".to_owned(), targets }])
    }
}

pub(crate) fn targets_in(body: &[u8]) -> Result<Vec<Labels>, RestResponseError> {
    let body = String::from_utf8_lossy(body);
    let document = Elements::parse(&body)?;
    // Another document, such as the login page of a proxy, must not count as an empty list.
    let root = document.named("applications").next().ok_or(RestResponseError::Element("applications"))?;
    let mut targets = Vec::new();
    for application in Elements::parse(root.content)?.named("application") {
        let application = Elements::parse(application.content)?;
        let name = application.text("name")?;
        for instance in application.named("instance") {
            targets.push(target(&name, &Elements::parse(instance.content)?)?);
        }
    }
    Ok(targets)
}

fn target(application: &str, instance: &Elements<'_>) -> Result<Labels, RestResponseError> {
    let mut labels = LabelsBuilder::default();
    let mut set = |name: &str, value: &str| {
        labels.set(&format!("{PREFIX}{name}"), value);
    };
    for (element, name) in TEXTS {
        set(name, &instance.text(element)?);
    }
    set("country_id", &instance.number("countryId")?.unwrap_or(0).to_string());
    for (element, name) in [("port", "port"), ("securePort", "secure_port")] {
        if let Some(port) = instance.number(element)? {
            set(name, &port.to_string());
            set(&format!("{name}_enabled"), &instance.named(element).any(|port| port.is_enabled).to_string());
        }
    }
    let data_center = Elements::parse(instance.content("dataCenterInfo"))?;
    set("datacenterinfo_name", &data_center.text("name")?);
    for (parent, prefix) in [(&data_center, "datacenterinfo_metadata"), (instance, "metadata")] {
        for entry in Elements::parse(parent.content("metadata"))?.0 {
            // As in Prometheus, the value keeps the escapes of XML.
            set(&format!("{prefix}_{}", sanitized(&entry.name)), entry.content);
        }
    }
    let address = host_and_port(&instance.text("hostName")?, instance.number("port")?.unwrap_or(80));
    labels.set("__meta_eureka_app_name", application).set("instance", &instance.text("instanceId")?);
    Ok(labels.set("__address__", &address).build())
}

/// The elements at the top level of a piece of XML.
struct Elements<'a>(Vec<Element<'a>>);

struct Element<'a> {
    name: String,
    /// Whether the attribute `enabled` is true.
    is_enabled: bool,
    /// The XML between the tags.
    content: &'a str,
}

impl<'a> Elements<'a> {
    fn parse(xml: &'a str) -> Result<Elements<'a>, quick_xml::Error> {
        // The reader's positions do not count a byte order mark.
        let xml = xml.trim_start_matches('\u{feff}');
        let mut reader = Reader::from_str(xml);
        reader.config_mut().expand_empty_elements = true;
        let mut elements = Vec::new();
        loop {
            match reader.read_event()? {
                Event::Start(tag) => {
                    let span = reader.read_to_end(tag.name())?;
                    elements.push(Element {
                        name: tag.local_name().as_ref().to_owned(),
                        is_enabled: tag.try_get_attribute("enabled")?.is_some_and(|flag| flag.value == "true"),
                        content: xml.get(span.start as usize..span.end as usize).unwrap_or_default(),
                    });
                }
                Event::Eof => return Ok(Elements(elements)),
                _ => {}
            }
        }
    }

    fn named(&self, name: &'static str) -> impl Iterator<Item = &Element<'a>> {
        self.0.iter().filter(move |element| element.name == name)
    }

    /// Empty if there is no such element.
    fn content(&self, name: &'static str) -> &'a str {
        self.named(name).next().map_or("", |element| element.content)
    }

    fn text(&self, name: &'static str) -> Result<String, RestResponseError> {
        let mut reader = Reader::from_str(self.content(name));
        let mut text = String::new();
        loop {
            match reader.read_event().map_err(|_| RestResponseError::Element(name))? {
                Event::Text(part) => text.push_str(&part),
                Event::CData(part) => text.push_str(&part),
                Event::GeneralRef(entity) => {
                    text.push_str(&unescape(&format!("&{};", &*entity)).map_err(|_| RestResponseError::Element(name))?);
                }
                Event::Eof => return Ok(text),
                _ => {}
            }
        }
    }

    fn number(&self, name: &'static str) -> Result<Option<i64>, RestResponseError> {
        let text = Some(self.content(name).trim()).filter(|text| !text.is_empty());
        text.map(str::parse).transpose().map_err(|_| RestResponseError::Element(name))
    }
}
