//! The writer hands out a copy of its catalogs, so that an upgrade can be tried without stopping it.

use crate::datadir::requests::{self, Call};
use crate::error::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use redoubt_access::Engine;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

const SOCKET: &str = "catalogs";

/// All that decides whether a cluster can be upgraded.
#[derive(Serialize, Deserialize)]
pub(crate) struct CatalogCopy {
    /// In Base64.
    catalogs: String,
    pub(crate) prepared_transactions: Vec<String>,
}

impl CatalogCopy {
    pub(crate) fn of(engine: &Engine) -> Result<Self> {
        let catalogs = BASE64_STANDARD.encode(redoubt_catalog::export_catalogs(engine)?);
        Ok(Self { catalogs, prepared_transactions: prepared_transactions(engine) })
    }

    /// Nothing if no writer runs in `home`.
    pub(crate) fn ask(home: &Path) -> Result<Option<Self>> {
        Call::to(home, SOCKET).ok().map(|call| call.ask(&(), None)).transpose()
    }

    /// A volume in memory that has these catalogs.
    pub(crate) fn open(&self) -> Result<Arc<Engine>> {
        let bytes = BASE64_STANDARD.decode(&self.catalogs).map_err(|error| error.to_string())?;
        let (engine, _) = Engine::in_memory()?;
        redoubt_catalog::import_catalogs(&engine, &bytes)?;
        redoubt_catalog::bootstrap(&engine)?;
        Ok(engine)
    }
}

/// Their names.
pub(crate) fn prepared_transactions(engine: &Engine) -> Vec<String> {
    engine.txns().prepared_transactions().iter().map(|prepared| prepared.gid.to_string()).collect()
}

/// Answers [`CatalogCopy::ask`].
pub(crate) fn serve(home: &Path, engine: &Arc<Engine>) {
    let engine = Arc::downgrade(engine);
    let handle = move |(), call: Call| match engine.upgrade() {
        Some(engine) => call.answer(CatalogCopy::of(&engine)),
        None => call.refuse("the server is stopping".into()),
    };
    if let Err(error) = requests::serve(home, SOCKET, handle) {
        tracing::warn!(%error, "no socket for commands: upgrade-postgres --check will not find this server");
    }
}
