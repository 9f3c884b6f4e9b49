//! `admin/tsdb/…`: deleting series, and copying blocks.

use deletions::DeletionRequest;
use json::put_text;

use super::Api;
use super::error::ApiError;
use super::form::Form;
use super::params;
use super::response::{ApiResponse, ApiResult};
use crate::{Administration, SnapshotHead};

fn enabled(api: &Api) -> Result<&dyn Administration, ApiError> {
    api.options.administration.as_deref().ok_or_else(|| ApiError::unavailable("admin APIs disabled"))
}

fn check(form: &Form) -> Result<(), ApiError> {
    let problem = form.problem().map(|problem| ApiError::bad_data(format!("error parsing form values: {problem}")));
    problem.map_or(Ok(()), Err)
}

/// `admin/tsdb/delete_series`
pub(crate) async fn delete_series(api: &Api, form: &Form) -> ApiResult {
    let administration = enabled(api)?;
    let tenant = form.caller.tenant()?;
    check(form)?;
    // To ignore `dry_run`, or a misspelled `end`, would delete more than the client wants.
    if let Some(name) = form.unknown(&["match[]", "start", "end"]) {
        let name = params::quoted(name);
        return Err(ApiError::bad_data(format!("unknown parameter {name}: a deletion takes match[], start and end")));
    }
    if form.all("match[]").next().is_none() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let (start, end) = params::start_and_end(form)?;
    let range = params::range(start, end);
    // Unlike queries, a deletion may select all series.
    for matchers in params::selectors(api, form, |problem| ApiError::parameter("match[]", problem)).await? {
        let _permit = api.admission.deletion(&form.caller).await;
        let request = DeletionRequest { tenant: tenant.clone(), matchers, range };
        let reserved = api.options.external.deletions.as_ref().map(|deletions| deletions.reserve(&request));
        let _reservation = reserved.transpose().map_err(ApiError::unavailable)?;
        administration.delete_series(request).await.map_err(ApiError::unavailable)?;
    }
    Ok(ApiResponse::Nothing)
}

/// `admin/tsdb/clean_tombstones`
pub(crate) async fn clean_tombstones(api: &Api, _form: &Form) -> ApiResult {
    enabled(api)?.clean_tombstones();
    Ok(ApiResponse::Nothing)
}

/// `admin/tsdb/snapshot`
pub(crate) async fn snapshot(api: &Api, form: &Form) -> ApiResult {
    let administration = enabled(api)?;
    let text = form.get("skip_head");
    let head = match model::parse_bool(text) {
        Some(true) => SnapshotHead::Skip,
        Some(false) => SnapshotHead::Include,
        None if text.is_empty() => SnapshotHead::Include,
        None => {
            let problem = format!(
                "unable to parse boolean \"skip_head\" argument: strconv.ParseBool: parsing {}: invalid syntax",
                promql::quoted(text)
            );
            return Err(ApiError::parameter("skip_head", problem));
        }
    };
    let name = administration.snapshot(head).await.map_err(ApiError::unavailable)?;
    Ok(ApiResponse::data(|out| {
        out.extend_from_slice(b"{\"name\":");
        put_text(out, &name);
        out.push(b'}');
    }))
}
