//! Middleware that selects the region of a call.

use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::region::METADATA;
use berth_types::core::error::ApiError;

use super::chain::Next;
use super::error::IntoStatus;
use crate::config::region::{Regions, SelectedRegion};

/// Puts the region named in a call's metadata into its extensions. A region that is already in the extensions takes
/// precedence. A call that names no region uses the installation's home region.
pub(crate) async fn choose(State(regions): State<Regions>, mut request: Request, next: Next) -> Response {
    let named =
        request.headers().get(METADATA).filter(|_| request.extensions().get::<SelectedRegion>().is_none());
    let Some(named) = named.map(|name| name.to_str().unwrap_or_default().to_owned()) else {
        return next.run(request).await;
    };
    match regions.choose(&named) {
        Some(chosen) => {
            request.extensions_mut().insert(chosen);
            next.run(request).await
        }
        None => {
            let text = format!("Region {named:?} is not enabled. Enabled regions: {}.", regions.names());
            ApiError::invalid(text).into_status().into_http()
        }
    }
}
