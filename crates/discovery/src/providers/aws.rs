//! Signed requests to Amazon's services.

use std::collections::HashSet;

use cloud_login::aws::{AwsEnvironment, Credentials, Error};
use config::Ec2Discovery;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::fields::text;
use super::refresh::{Refresh, Result, headers, take_items};
use crate::ec2::{EC2_VERSION, filters, service_url};
use crate::query::query;
use crate::rest::{PAGES_MAX, RestRequest, RestResponseError};

/// Large fields that make no label. Each service of ECS has up to 100 events.
const UNUSED_FIELDS: [&str; 4] = ["attributes", "containers", "deployments", "events"];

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
        let mut followed = HashSet::new();
        for _ in 0..PAGES_MAX {
            let request = self.sign(service.name, &url, &head, input.to_string()).await?;
            let mut page = self.refresh.json(&request).await?;
            let mut items = take_items(&mut page, key).map_err(|fault| request.error(fault))?;
            for item in &mut items {
                for field in UNUSED_FIELDS {
                    self.refresh.discard(item, field);
                }
            }
            all.extend(items);
            match text(&page[service.response_token]) {
                "" => return Ok(all),
                token if followed.insert(token.to_owned()) => input[service.request_token] = token.into(),
                _ => return Err(request.error(RestResponseError::RepeatedPage).into()),
            }
        }
        Err(RestResponseError::TooManyPages.at(&url).into())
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
            let head = [("content-type", "application/x-www-form-urlencoded"), ("accept", "text/xml")];
            let request = self.sign("ec2", &url, &head, query(form).split_off(1)).await?;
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
        body: String,
    ) -> Result<RestRequest<'u>> {
        let headers = self
            .credentials
            .sign(httpclient::Method::POST, service, &self.region, url, headers(head)?, body.as_bytes())
            .await?;
        Ok(RestRequest { url, headers, body: Some(body.into()) })
    }
}
