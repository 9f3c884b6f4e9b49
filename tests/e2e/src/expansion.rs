//! Inputs that are small but expand: repeated, nested, compressed, overlapping, many, unfinished.
//!
//! `services/narthex/src/roles/all/expansion.rs` measures each of them, and `make overload` sends all at once.

mod forms;
mod reads;
mod request;
mod retentions;
mod routes;
mod rule_groups;
mod site;
mod uploads;
mod writes;

use std::sync::Arc;

pub use request::Request;
pub use routes::{EXTREME_PARAMETERS, Route, routes};
pub use site::{ForeignBucket, GREEDY, QUIET, Site};

/// Requests whose size is proportional to a scale. At a scale of 10 they are near the limits of their route.
#[derive(Clone)]
pub struct Input {
    pub name: String,
    /// The server keeps something of it, which a restart loads again.
    pub is_stored: bool,
    requests: Arc<dyn Fn(usize) -> Vec<Request> + Send + Sync>,
}

impl Input {
    pub fn one(name: &str, request: impl Fn(usize) -> Request + Send + Sync + 'static) -> Input {
        Input::many(name, move |scale| vec![request(scale)])
    }

    pub fn many(name: &str, requests: impl Fn(usize) -> Vec<Request> + Send + Sync + 'static) -> Input {
        Input { name: name.to_owned(), is_stored: false, requests: Arc::new(requests) }
    }

    /// Marks the input as stored. A GET of `target` follows it, which uses or lists what is stored.
    pub fn stored(self, target: &'static str) -> Input {
        let name = self.name.clone();
        let requests = move |scale| [self.requests(scale), vec![Request::get(target)]].concat();
        Input { is_stored: true, ..Input::many(&name, requests) }
    }

    pub fn requests(&self, scale: usize) -> Vec<Request> {
        (self.requests)(scale)
    }
}

/// A name, and a text or a message for each scale.
type Shape<T> = (&'static str, fn(usize) -> T);

/// Joins `count` items.
fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(separator)
}
