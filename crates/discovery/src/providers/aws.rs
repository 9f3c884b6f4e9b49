//! Signed requests to Amazon's services.

use cloud_login::aws::{AwsEnvironment, Credentials, Error};
use config::Ec2Discovery;
use config::discovery::AwsClusters;
use httpclient::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::fields::text;
use super::pages::PageTokens;
use super::refresh::{Refresh, Result, headers, take_items};
use super::xml::members;
use crate::ec2::{EC2_VERSION, filters, service_url};
use crate::query::query;
use crate::rest::{RestRequest, RestResponseError};

/// Large fields that make no label. Each service of ECS has up to 100 events.
const UNUSED_FIELDS: [&str; 4] = ["attributes", "containers", "deployments", "events"];

/// Maximum number of concurrent requests, even if `request_concurrency` is higher.
const REQUESTS_MAX: usize = 100;

const FORM_HEAD: [(&str, &str); 2] = [("content-type", "application/x-www-form-urlencoded"), ("accept", "text/xml")];

pub(super) fn concurrency(config: &AwsClusters) -> usize {
    usize::try_from(config.request_concurrency).unwrap_or(REQUESTS_MAX).clamp(1, REQUESTS_MAX)
}

/// An action of Amazon's query protocol that returns a list as XML.
pub(super) struct QueryAction {
    pub(super) service: &'static str,
    pub(super) version: &'static str,
    pub(super) name: &'static str,
    /// The element with the items.
    pub(super) list: &'static str,
    /// The parameter and the element with the token of the next page.
    pub(super) token: &'static str,
}

/// A service with Amazon's JSON protocol 1.1.
pub(super) struct AwsService {
    pub(super) name: &'static str,
    /// What comes before the action in `X-Amz-Target`.
    pub(super) target: &'static str,
    /// The fields with the token of the next page.
    pub(super) request_token: &'static str,
    pub(super) response_token: &'static str,
}

pub(super) struct Aws<'a> {
    pub(super) refresh: &'a Refresh<'a>,
    pub(super) region: String,
    endpoint: &'a str,
    environment: &'a AwsEnvironment,
    credentials: &'a Credentials,
}

impl<'a> Aws<'a> {
    pub(super) async fn new(
        refresh: &'a Refresh<'a>,
        access: &'a Ec2Discovery,
        login: Option<&'a (AwsEnvironment, Credentials)>,
    ) -> Result<Aws<'a>> {
        let (environment, credentials) = login.ok_or(Error::NotFound)?;
        let region = if access.region.is_empty() { credentials.region().await? } else { access.region.clone() };
        Ok(Aws { refresh, region, endpoint: &access.endpoint, environment, credentials })
    }

    /// The items in the field `key` of all pages.
    pub(super) async fn list(
        &self,
        service: &AwsService,
        action: &str,
        mut input: Value,
        key: &str,
    ) -> Result<Vec<Value>> {
        let url = service_url(self.endpoint, self.environment, service.name, &self.region);
        let target = format!("{}.{action}", service.target);
        let head = [("content-type", "application/x-amz-json-1.1"), ("x-amz-target", target.as_str())];
        let mut all = Vec::new();
        let mut pages = PageTokens::default();
        loop {
            let request = self.sign(service.name, &url, &head, Some(input.to_string())).await?;
            let mut page = self.refresh.json(&request).await?;
            let mut items = take_items(&mut page, key).map_err(|fault| request.error(fault))?;
            for item in &mut items {
                for field in UNUSED_FIELDS {
                    self.refresh.discard(item, field);
                }
            }
            all.extend(items);
            let Some(token) = pages.follow(text(&page[service.response_token]), &request)? else { return Ok(all) };
            input[service.request_token] = token.into();
        }
    }

    /// The items of all pages.
    pub(super) async fn query(&self, action: &QueryAction, parameters: &[(&str, &str)]) -> Result<Vec<Value>> {
        let url = service_url(self.endpoint, self.environment, action.service, &self.region);
        let mut all = Vec::new();
        let mut pages = PageTokens::default();
        loop {
            let form = [&[("Action", action.name), ("Version", action.version)], parameters].concat();
            let form = pages.query(&form, action.token).split_off(1);
            let request = self.sign(action.service, &url, &FORM_HEAD, Some(form)).await?;
            let page = self.refresh.xml(&request).await?;
            let result = page.pointer(&format!("/{0}Response/{0}Result", action.name));
            let result = result.ok_or_else(|| request.error(RestResponseError::NoList(action.list.to_owned())))?;
            all.extend(members(&result[action.list]).cloned());
            if pages.follow(text(&result[action.token]), &request)?.is_none() {
                return Ok(all);
            }
        }
    }

    /// The object in the field `key` of a resource of a REST API.
    pub(super) async fn get(&self, service: &str, path: &str, key: &'static str) -> Result<Value> {
        let url = service_url(self.endpoint, self.environment, service, &self.region) + path;
        let request = self.sign(service, &url, &[], None).await?;
        let object = self.refresh.json(&request).await?.get_mut(key).map(Value::take).filter(Value::is_object);
        Ok(object.ok_or_else(|| request.error(RestResponseError::Field(key)))?)
    }

    /// The items in the field `key` of all pages of a REST API.
    pub(super) async fn get_list(
        &self,
        service: &str,
        path: &str,
        parameters: &[(&str, &str)],
        key: &str,
    ) -> Result<Vec<Value>> {
        let base = service_url(self.endpoint, self.environment, service, &self.region);
        let mut all = Vec::new();
        let mut pages = PageTokens::default();
        loop {
            let url = format!("{base}{path}{}", pages.query(parameters, "nextToken"));
            let request = self.sign(service, &url, &[], None).await?;
            let mut page = self.refresh.json(&request).await?;
            all.extend(take_items(&mut page, key).map_err(|fault| request.error(fault))?);
            if pages.follow(text(&page["nextToken"]), &request)?.is_none() {
                return Ok(all);
            }
        }
    }

    /// Describes resources of EC2, in one response for each hundred. Unlike a list of ids, a filter does not fail for a
    /// resource that was just deleted.
    pub(super) async fn describe_ec2<T: DeserializeOwned>(
        &self,
        action: &str,
        filter: &str,
        ids: &[String],
    ) -> Result<Vec<T>> {
        let url = service_url("", self.environment, "ec2", &self.region);
        let mut responses = Vec::new();
        for ids in ids.chunks(100) {
            let filter = filters(&[(filter.to_owned(), ids.to_vec())]);
            let mut form = vec![("Action", action), ("Version", EC2_VERSION)];
            form.extend(filter.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            let request = self.sign("ec2", &url, &FORM_HEAD, Some(query(form).split_off(1))).await?;
            let body = self.refresh.client.send(&request).await?.body;
            responses.push(quick_xml::de::from_str(&String::from_utf8_lossy(&body))?);
        }
        Ok(responses)
    }

    async fn sign<'u>(
        &self,
        service: &str,
        url: &'u str,
        head: &[(&'static str, &str)],
        body: Option<String>,
    ) -> Result<RestRequest<'u>> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let bytes = body.as_deref().unwrap_or_default().as_bytes();
        let headers = self.credentials.sign(method, service, &self.region, url, headers(head)?, bytes).await?;
        Ok(RestRequest { url, headers, body: body.map(Into::into) })
    }
}
