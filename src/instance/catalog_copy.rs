//! The writer serves a copy of its catalogs, so that a major upgrade can be tested without stopping it.

use crate::datadir::requests::{self, RequestConnection};
use crate::error::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use redoubt_access::Engine;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

const CATALOGS_SOCKET: &str = "catalogs";

/// A copy of a cluster's catalogs and the names of its prepared transactions, which together determine whether it can
/// be upgraded to a new major version.
#[derive(Serialize, Deserialize)]
pub(crate) struct CatalogCopy {
    /// The exported catalogs, in Base64.
    catalogs: String,
    pub(crate) prepared_transactions: Vec<String>,
}

impl CatalogCopy {
    pub(crate) fn export(engine: &Engine) -> Result<Self> {
        let catalogs = BASE64_STANDARD.encode(redoubt_catalog::export_catalogs(engine)?);
        Ok(Self { catalogs, prepared_transactions: prepared_transactions(engine) })
    }

    /// Requests a copy from the writer in `home`. Returns `None` if no writer is running there.
    pub(crate) fn fetch(home: &Path) -> Result<Option<Self>> {
        RequestConnection::open(home, CATALOGS_SOCKET).ok().map(|call| call.request(&(), None)).transpose()
    }

    /// Opens an engine on an in-memory volume that contains these catalogs.
    pub(crate) fn open_in_memory_engine(&self) -> Result<Arc<Engine>> {
        let bytes = BASE64_STANDARD.decode(&self.catalogs).map_err(|error| error.to_string())?;
        let (engine, _) = Engine::in_memory()?;
        redoubt_catalog::import_catalogs(&engine, &bytes)?;
        redoubt_catalog::bootstrap(&engine)?;
        Ok(engine)
    }
}

/// Returns the names (GIDs) of the prepared transactions.
pub(crate) fn prepared_transactions(engine: &Engine) -> Vec<String> {
    engine.txns().prepared_transactions().iter().map(|prepared| prepared.gid.to_string()).collect()
}

/// Serves the requests of [`CatalogCopy::fetch`].
pub(crate) fn serve_catalog_copy_requests(home: &Path, engine: &Arc<Engine>) {
    let engine = Arc::downgrade(engine);
    let handle = move |(), call: RequestConnection| match engine.upgrade() {
        Some(engine) => call.respond(CatalogCopy::export(&engine)),
        None => call.respond_with_error("the server is stopping".into()),
    };
    if let Err(error) = requests::serve(home, CATALOGS_SOCKET, handle) {
        tracing::warn!(%error, "could not open the command socket: upgrade-postgres --check will not find this server");
    }
}
