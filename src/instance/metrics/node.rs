//! The metrics of storage nodes, and the HTTP server of a node that runs in a process of its own.

use super::{RequestHandler, install_recorder, parse_address, process, serve_requests};
use crate::error::{Context, Error, Result};
use hyper::StatusCode;
use metrics::{counter, gauge};
use redoubt_node::{ShardCounters, ShardHandle};
use redoubt_session::settings::{Parameter, Settings};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Returns the address at which a node serves its metrics, or `None` if it serves none.
pub(crate) fn address(settings: &Settings, port_offset: u16) -> Option<SocketAddr> {
    let text = Some(settings.text(Parameter::MetricsAddress)).filter(|text| !text.is_empty())?;
    // A mistake in this setting must not cost the volume a copy.
    parse_address(text, port_offset)
        .inspect_err(|error| tracing::warn!(%error, "this storage node serves no metrics"))
        .ok()
}

/// Serves a node's metrics until the process ends. `directory` holds the node's files.
pub(crate) fn serve(address: SocketAddr, directory: PathBuf, shards: Vec<ShardHandle>) -> Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::ThreadSpawn)?;
    let listener = runtime
        .block_on(TcpListener::bind(address))
        .context(format!("could not listen for metrics on {address}"))?;
    let prometheus = install_recorder()?;
    let handler: RequestHandler = Arc::new(move |uri| match uri.path() {
        "/metrics" => {
            process::record_disk_and_memory(&directory);
            process::record_compression();
            record_counters(&shards);
            (StatusCode::OK, prometheus.render())
        }
        "/healthz" | "/health" => (StatusCode::OK, "ok\n".to_string()),
        _ => (StatusCode::NOT_FOUND, "/metrics, /healthz\n".to_string()),
    });
    std::thread::Builder::new()
        .name("redoubt-metrics".into())
        .spawn(move || runtime.block_on(serve_requests(listener, handler)))
        .map_err(Error::ThreadSpawn)?;
    tracing::info!("the metrics are at http://{address}/metrics");
    Ok(())
}

/// Records the sums of the shards' counters.
pub(super) fn record_counters(shards: &[ShardHandle]) {
    let nodes: ShardCounters = shards.iter().map(ShardHandle::counters).sum();
    counter!("redoubt_log_writes_total").absolute(nodes.log_writes);
    gauge!("redoubt_log_chunks").set(nodes.chunks_in_use as f64);
    counter!("redoubt_records_applied_total").absolute(nodes.records_applied);
    counter!("redoubt_images_written_total").absolute(nodes.images_written);
    counter!("redoubt_images_from_log_total").absolute(nodes.images_from_log);
    counter!("redoubt_deltas_written_total").absolute(nodes.deltas_written);
    counter!("redoubt_page_jobs_stolen_total").absolute(nodes.page_jobs_stolen);
    counter!("redoubt_images_scrubbed_total").absolute(nodes.images_scrubbed);
    counter!("redoubt_damage_found_total").absolute(nodes.damage_found_count);
    counter!("redoubt_damage_repaired_total").absolute(nodes.damage_repaired);
}
