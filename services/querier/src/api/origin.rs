//! Where a query comes from.

use axum::http::request::Parts;
use json::put_text;
use server::{RequestClient, truncated_header};

#[derive(Clone, Debug, Default)]
pub(crate) struct QueryOrigin {
    pub(crate) client: RequestClient,
    /// The dashboard and the panel, from Grafana's headers.
    pub(crate) dashboard: Option<String>,
    pub(crate) panel: Option<String>,
    /// The user of Grafana, if that has `send_user_header`.
    pub(crate) user: Option<String>,
    /// The web UI has sent the request by itself, not for an expression of the user.
    pub(crate) is_background: bool,
    /// With `GET`, browsers send the header `Origin` only for pages of other origins.
    pub(crate) has_origin_header: bool,
}

impl QueryOrigin {
    pub(crate) fn from_request(request: &Parts) -> QueryOrigin {
        let headers = &request.headers;
        QueryOrigin {
            client: RequestClient::from_request(headers, &request.extensions),
            dashboard: truncated_header(headers, "x-dashboard-uid"),
            panel: truncated_header(headers, "x-panel-id"),
            user: truncated_header(headers, "x-grafana-user"),
            is_background: headers.contains_key("x-narthex-background"),
            has_origin_header: headers.contains_key(axum::http::header::ORIGIN),
        }
    }

    /// Writes the members that are known, each after a comma.
    pub(crate) fn put_members(&self, out: &mut Vec<u8>) {
        let address = self.client.address.map(|address| address.to_string());
        let members = [
            ("client", &address),
            ("userAgent", &self.client.user_agent),
            ("token", &self.client.token),
            ("user", &self.user),
            ("dashboard", &self.dashboard),
            ("panel", &self.panel),
        ];
        for (name, text) in members {
            if let Some(text) = text {
                out.extend_from_slice(format!(",\"{name}\":").as_bytes());
                put_text(out, text);
            }
        }
    }
}
