//! The requests of one refresh, and the targets that it finds. Both count in the budget until it ends.

use std::collections::HashSet;

use futures::StreamExt;
use futures::future::BoxFuture;
use httpclient::{FetchError, HeaderMap, HeaderValue};
use limits::{Budget, Reservation};
use model::Labels;
use parking_lot::Mutex;
use serde_json::Value;

use super::fields::{Meta, find, integer, scalar, text};
use super::xml;
use crate::group::OriginTargets;
use crate::label_names::host_and_port;
use crate::listing::TargetListing;
use crate::query::query;
use crate::rest::{PAGES_MAX, RestClient, RestError, RestRequest, RestResponseError};

pub(super) type Result<T = (), E = RefreshError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(super) enum RefreshError {
    #[error(transparent)]
    Request(#[from] RestError),
    #[error(transparent)]
    Memory(#[from] limits::Exceeded),
    #[error(transparent)]
    Aws(#[from] cloud_login::aws::Error),
    #[error("invalid XML from EC2: {0}")]
    Xml(#[from] quick_xml::DeError),
    #[error("read {file}: {error}")]
    Read { file: String, error: std::io::Error },
    #[error("{name}: {error}")]
    Key { name: String, error: cloud_login::keys::KeyError },
    #[error("{0}")]
    Setting(String),
}

impl RefreshError {
    pub(super) fn status(&self) -> Option<u16> {
        let RefreshError::Request(RestError::Response { error: RestResponseError::Status { status, .. }, .. }) = self
        else {
            return None;
        };
        Some(status.as_u16())
    }
}

/// The name of an origin, and the requests that find its targets.
pub(super) type OriginRequests<'a> = (String, BoxFuture<'a, Result<Vec<Meta>>>);

/// How an API names the next page.
#[derive(Clone, Copy)]
pub(super) enum Paging {
    /// The field at a JSON pointer has the value of a parameter.
    Token { pointer: &'static str, parameter: &'static str },
    /// A URL, in the form of DigitalOcean or OpenStack.
    Link,
    /// `page` counts from 1: up to the field `pages`, or to `total_count` items, or until a page has no new id.
    Numbers,
}

/// A list of several pages.
#[derive(Clone, Copy)]
pub(super) struct PagedList<'a> {
    pub(super) url: &'a str,
    /// Query parameters. Empty ones are left out.
    pub(super) parameters: &'a [(&'a str, &'a str)],
    /// The field with the items.
    pub(super) key: &'a str,
    pub(super) paging: Paging,
}

pub(super) struct Refresh<'a> {
    pub(super) client: &'a RestClient,
    port: i64,
    reservation: Mutex<Reservation>,
    /// The targets of the current origin.
    targets: Mutex<Vec<Labels>>,
    pub(super) listing: Mutex<TargetListing>,
}

impl<'a> Refresh<'a> {
    pub(super) fn new(client: &'a RestClient, budget: &Budget, port: i64) -> Refresh<'a> {
        Refresh {
            client,
            port,
            reservation: Mutex::new(budget.reservation()),
            targets: Mutex::default(),
            listing: Mutex::default(),
        }
    }

    /// `host` with the configured port.
    pub(super) fn address(&self, host: &str) -> String {
        host_and_port(host, self.port)
    }

    pub(super) fn add(&self, meta: Meta, address: String) -> Result {
        self.add_target(&meta.with_address(address))
    }

    fn add_target(&self, meta: &Meta) -> Result {
        let labels = meta.build();
        self.reservation.lock().grow(labels.as_packed().len())?;
        self.targets.lock().push(labels);
        Ok(())
    }

    /// Gives an origin the targets that were added since the last call. If its requests have failed, it keeps its last ones.
    pub(super) fn finish_origin(&self, origin: String, result: Result) -> Result {
        let targets = std::mem::take(&mut *self.targets.lock());
        if self.tolerate(&origin, result)?.is_some() {
            self.listing.lock().found.push(OriginTargets { origin, targets });
        }
        Ok(())
    }

    /// `None` if a request has failed. Then `origin` and those below it keep their targets.
    pub(super) fn tolerate<T>(&self, origin: &str, result: Result<T>) -> Result<Option<T>> {
        let result = match result {
            Err(RefreshError::Request(error)) => Err(error),
            Err(error) => return Err(error),
            Ok(value) => Ok(value),
        };
        Ok(self.listing.lock().tolerate(origin, result)?)
    }

    /// Finishes each origin, with requests for up to `concurrency` of them at a time.
    pub(super) async fn add_origins(&self, origins: Vec<OriginRequests<'_>>, concurrency: usize) -> Result {
        let (names, requests): (Vec<_>, Vec<_>) = origins.into_iter().unzip();
        let mut results =
            futures::stream::iter(names).zip(futures::stream::iter(requests).buffered(concurrency)).boxed();
        while let Some((origin, result)) = results.next().await {
            let result = result.and_then(|targets| targets.iter().try_for_each(|target| self.add_target(target)));
            self.finish_origin(origin, result)?;
        }
        Ok(())
    }

    pub(super) async fn xml(&self, request: &RestRequest<'_>) -> Result<Value> {
        let body = self.client.send(request).await?.body;
        self.reservation.lock().grow(xml::tree_bytes(&body))?;
        Ok(xml::parse(&body).map_err(|error| request.error(error))?)
    }

    /// The items of the list in the field `key` of a response.
    pub(super) async fn items(&self, request: &RestRequest<'_>, key: &str) -> Result<Vec<Value>> {
        Ok(take_items(&mut self.json(request).await?, key).map_err(|error| request.error(error))?)
    }

    pub(super) async fn json(&self, request: &RestRequest<'_>) -> Result<Value> {
        self.parse(request, &self.client.send(request).await?.body)
    }

    /// The items of a response that is a list.
    pub(super) async fn array(&self, request: &RestRequest<'_>) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.json(request).await?).map_err(|error| request.error(error.into()))?)
    }

    pub(super) fn parse(&self, request: &RestRequest<'_>, body: &[u8]) -> Result<Value> {
        self.reservation.lock().grow(tree_bytes(body))?;
        Ok(serde_json::from_slice(body).map_err(|error| request.error(error.into()))?)
    }

    /// Removes a field of a parsed item, and returns its memory to the budget.
    pub(super) fn discard(&self, item: &mut Value, field: &str) {
        if let Some(value) = item.get_mut(field).map(Value::take) {
            self.reservation.lock().shrink(tree_bytes(value.to_string().as_bytes()));
        }
    }

    pub(super) async fn list(&self, list: PagedList<'_>) -> Result<Vec<Value>> {
        self.list_with(list, &HeaderMap::new()).await
    }

    pub(super) async fn list_with(&self, list: PagedList<'_>, headers: &HeaderMap) -> Result<Vec<Value>> {
        let mut url = list.url_with("", "");
        let mut all = Vec::new();
        let mut followed = HashSet::new();
        let mut ids = HashSet::new();
        for number in 1..=PAGES_MAX {
            let request = RestRequest { url: &url, headers: headers.clone(), body: None };
            let mut page = self.json(&request).await?;
            let mut items = take_items(&mut page, list.key).map_err(|fault| request.error(fault))?;
            let is_past_end = match list.paging {
                Paging::Token { .. } => false,
                Paging::Link => items.is_empty(),
                // A server that ignores `page` repeats its items, whose other fields may have changed.
                Paging::Numbers => {
                    items.retain(|item| ids.insert(item.get("id").unwrap_or(item).to_string()));
                    items.is_empty()
                }
            };
            if is_past_end {
                return Ok(all);
            }
            all.extend(items);
            let Some(next) = list.next_url(&page, number, all.len()) else { return Ok(all) };
            if !followed.insert(next.clone()) {
                return Err(request.error(RestResponseError::RepeatedPage).into());
            }
            url = next;
        }
        Err(RestResponseError::TooManyPages.at(list.url).into())
    }
}

impl PagedList<'_> {
    fn next_url(&self, page: &Value, number: usize, item_count: usize) -> Option<String> {
        match self.paging {
            Paging::Token { pointer, parameter } => {
                let token = scalar(page.pointer(pointer)?);
                (!token.is_empty() && token != "0").then(|| self.url_with(parameter, &token))
            }
            Paging::Link => {
                let of_openstack = &find(&page[format!("{}_links", self.key)], "rel", "next")["href"];
                let link = page.pointer("/links/pages/next").unwrap_or(of_openstack);
                // Credentials go only to our URL, whichever host the link names.
                text(link).split_once('?').map(|(_, query)| format!("{}?{query}", self.url))
            }
            Paging::Numbers => {
                let reaches =
                    |field: &str, count: usize| page.get(field).is_some_and(|end| count as i64 >= integer(end));
                let is_last = reaches("pages", number) || reaches("total_count", item_count);
                (!is_last).then(|| self.url_with("page", &(number + 1).to_string()))
            }
        }
    }

    fn url_with(&self, name: &str, value: &str) -> String {
        let mut parameters = self.parameters.to_vec();
        parameters.push((name, value));
        parameters.retain(|(_, value)| !value.is_empty());
        format!("{}{}", self.url, query(parameters))
    }
}

/// The field is required: otherwise a proxy's JSON error would be an empty page.
pub(super) fn take_items(page: &mut Value, key: &str) -> Result<Vec<Value>, RestResponseError> {
    match page.get_mut(key).map(Value::take) {
        Some(Value::Array(items)) => Ok(items),
        Some(Value::Null) => Ok(Vec::new()),
        _ => Err(RestResponseError::NoList(key.to_owned())),
    }
}

/// The names are in lower case.
pub(super) fn headers(pairs: &[(&'static str, &str)]) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        headers.insert(*name, HeaderValue::from_str(value).map_err(|_| RestError::from(FetchError::Header(name)))?);
    }
    Ok(headers)
}

pub(super) fn post<'a>(url: &'a str, body: &Value) -> Result<RestRequest<'a>> {
    Ok(RestRequest {
        url,
        headers: headers(&[("content-type", "application/json")])?,
        body: Some(body.to_string().into()),
    })
}

/// Estimates the memory of parsed JSON.
fn tree_bytes(json: &[u8]) -> usize {
    // The first node of a map, the first capacity of a list, and each further item.
    let of_byte = |byte: &u8| match byte {
        b'{' => 640_usize,
        b'[' => 128,
        b',' => 64,
        _ => 1,
    };
    json.iter().map(of_byte).sum()
}
