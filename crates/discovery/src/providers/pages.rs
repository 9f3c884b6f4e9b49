//! Follows the tokens by which an API names the next page of a list.

use std::collections::HashSet;

use crate::query::query;
use crate::rest::{PAGES_MAX, RestError, RestRequest, RestResponseError};

#[derive(Default)]
pub(super) struct PageTokens {
    current: Option<String>,
    followed: HashSet<String>,
}

impl PageTokens {
    /// Takes the token in the response to `request`. `None` after the last page.
    pub(super) fn follow(&mut self, token: &str, request: &RestRequest<'_>) -> Result<Option<&str>, RestError> {
        if token.is_empty() {
            return Ok(None);
        }
        if !self.followed.insert(token.to_owned()) {
            return Err(request.error(RestResponseError::RepeatedPage));
        }
        if self.followed.len() == PAGES_MAX {
            return Err(request.error(RestResponseError::TooManyPages));
        }
        Ok(Some(self.current.insert(token.to_owned())))
    }

    /// The query string of the current page. `name` is the parameter for the token.
    pub(super) fn query(&self, parameters: &[(&str, &str)], name: &str) -> String {
        query(parameters.iter().copied().chain(self.current.as_deref().map(|token| (name, token))))
    }
}
