//! Serves `/metrics` in Prometheus' text format, and the health probes for load balancers.
//!
//! Sessions update their counters as they run. The statistics of the volume and the buffer pool are read on each
//! scrape. Without the setting `redoubt.metrics_address` there is no recorder, and counting costs nothing.

pub(crate) mod list;
pub(crate) mod node;
pub(crate) mod process;

use crate::error::{Context, Error, Result};
use crate::instance::health::{FaultTolerance, HealthProbe, InstanceStatus};
use crate::instance::reports::WriterStatus;
use crate::instance::server::AdminCallbacks;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use metrics::{counter, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use redoubt_access::Engine;
use redoubt_client::{ReadOnlyVolume, Volume};
use redoubt_node::ShardHandle;
use redoubt_session::Instance;
use redoubt_session::cluster::Role;
use redoubt_session::settings::Parameter;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;

/// The upper bounds of the commit wait histogram's buckets, in seconds.
const COMMIT_WAIT_BUCKETS_S: [f64; 13] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0];
/// How often histogram samples are aggregated, so that their memory stays small when nothing scrapes them.
const HISTOGRAM_UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The Prometheus metrics recorder, and the listener on which the metrics are scraped.
pub(crate) struct MetricsServer {
    prometheus: PrometheusHandle,
    listener: TcpListener,
    directory: PathBuf,
    admin_callbacks: AdminCallbacks,
}

/// The objects that are queried on each scrape or probe.
struct MetricSources {
    prometheus: PrometheusHandle,
    directory: PathBuf,
    volume: Arc<OnceLock<Volume>>,
    read_only_volume: Option<Arc<ReadOnlyVolume>>,
    embedded_shards: Option<Vec<ShardHandle>>,
    engine: Arc<Engine>,
    instance: Arc<Instance>,
    is_stopping: AtomicBool,
    admin_callbacks: AdminCallbacks,
}

impl MetricsServer {
    /// Binds the address and installs the recorder. Must be called before anything is counted.
    pub(crate) async fn bind(
        address: &str,
        port_offset: u16,
        directory: &Path,
        admin_callbacks: AdminCallbacks,
    ) -> Result<MetricsServer> {
        let address = parse_address(address, port_offset)?;
        let listener =
            TcpListener::bind(address).await.context(format!("could not listen for metrics on {address}"))?;
        let prometheus = install_recorder()?;
        Ok(MetricsServer { prometheus, listener, directory: directory.into(), admin_callbacks })
    }

    /// Serves requests until the runtime shuts down.
    pub(crate) fn serve(
        self,
        volume: Arc<OnceLock<Volume>>,
        read_only_volume: Option<Arc<ReadOnlyVolume>>,
        embedded_shards: Option<Vec<ShardHandle>>,
        engine: Arc<Engine>,
        instance: Arc<Instance>,
    ) -> NotReadyOnDropGuard {
        let MetricsServer { prometheus, listener, directory, admin_callbacks } = self;
        let upkeep = prometheus.clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(HISTOGRAM_UPKEEP_INTERVAL).await;
                upkeep.run_upkeep();
            }
        });
        let is_stopping = AtomicBool::new(false);
        let sources = Arc::new(MetricSources {
            prometheus,
            directory,
            volume,
            read_only_volume,
            embedded_shards,
            engine,
            instance,
            is_stopping,
            admin_callbacks,
        });
        let served = sources.clone();
        tokio::spawn(serve_requests(listener, Arc::new(move |uri| handle_request(uri, &served))));
        NotReadyOnDropGuard(sources)
    }
}

/// A guard that, when dropped, makes `/readyz` report that the server is stopping.
pub(crate) struct NotReadyOnDropGuard(Arc<MetricSources>);

impl Drop for NotReadyOnDropGuard {
    fn drop(&mut self) {
        self.0.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// A function that returns the status and the text of the response to a GET request.
type RequestHandler = Arc<dyn Fn(&Uri) -> (StatusCode, String) + Send + Sync>;

/// Parses the value of `redoubt.metrics_address`, and adds an offset to its port.
fn parse_address(text: &str, port_offset: u16) -> Result<SocketAddr> {
    let mut address: SocketAddr = text
        .parse()
        .map_err(|_| format!("redoubt.metrics_address: \"{text}\" is not an address with a port"))?;
    address.set_port(address.port().saturating_add(port_offset));
    Ok(address)
}

fn install_recorder() -> Result<PrometheusHandle> {
    let prometheus = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Full("redoubt_commit_wait_seconds".into()), &COMMIT_WAIT_BUCKETS_S)
        .and_then(PrometheusBuilder::install_recorder)
        .map_err(|error| Error::Rejected(format!("metrics: {error}")))?;
    list::register_descriptions();
    Ok(prometheus)
}

async fn serve_requests(listener: TcpListener, handler: RequestHandler) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(serve_connection(TokioIo::new(stream), handler.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "a connection for metrics was not accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve_connection(stream: TokioIo<tokio::net::TcpStream>, handler: RequestHandler) {
    let service = service_fn(move |request| {
        let handler = handler.clone();
        let (tell, told) = tokio::sync::oneshot::channel();
        // If a probe had to wait for a thread, the server would be considered dead.
        crate::program::spawn_or_run_inline("redoubt-metrics", move || {
            drop(tell.send(respond(&request, &handler)))
        });
        told
    });
    let mut server = hyper::server::conn::http1::Builder::new();
    server.timer(hyper_util::rt::TokioTimer::new()).header_read_timeout(Duration::from_secs(10));
    if let Err(error) = server.serve_connection(stream, service).await {
        tracing::debug!(%error, "a connection for metrics ended");
    }
}

fn handle_request(uri: &Uri, sources: &MetricSources) -> (StatusCode, String) {
    match uri.path() {
        "/metrics" => (StatusCode::OK, sources.render()),
        "/healthz" | "/health" => (StatusCode::OK, "ok\n".to_string()),
        "/readyz" | "/primary" | "/replica" if sources.is_stopping.load(Ordering::Relaxed) => {
            (StatusCode::SERVICE_UNAVAILABLE, "stopping\n".to_string())
        }
        "/readyz" => sources.respond_to_health_probe(HealthProbe::Ready),
        "/primary" => sources.respond_to_health_probe(HealthProbe::Primary),
        "/replica" => match uri.query().map_or(Some(u64::MAX), parse_lag_ms) {
            Some(max_lag_ms) => sources.respond_to_health_probe(HealthProbe::Replica { max_lag_ms }),
            None => (StatusCode::BAD_REQUEST, "expected lag=MILLISECONDS\n".to_string()),
        },
        _ => (StatusCode::NOT_FOUND, "/metrics, /healthz, /readyz, /primary, /replica\n".to_string()),
    }
}

fn respond(request: &Request<Incoming>, handler: &RequestHandler) -> Response<Full<Bytes>> {
    let (status, body) = if request.method() == Method::GET {
        handler(request.uri())
    } else {
        (StatusCode::METHOD_NOT_ALLOWED, "GET only\n".to_string())
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let text = hyper::header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, text);
    response
}

fn parse_lag_ms(query: &str) -> Option<u64> {
    query.strip_prefix("lag=")?.trim_end_matches("ms").parse().ok()
}

impl MetricSources {
    fn respond_to_health_probe(&self, probe: HealthProbe) -> (StatusCode, String) {
        let status =
            InstanceStatus::collect(&self.instance, self.volume.get(), self.read_only_volume.as_deref());
        let answer = (self.admin_callbacks.evaluate_probe)(&status, probe);
        let text = match (probe, answer) {
            (HealthProbe::Ready, Ok(())) => "ready".into(),
            (HealthProbe::Ready, Err(obstacle)) => obstacle.to_string(),
            _ => format!("{:?}", status.role).to_lowercase(),
        };
        (if answer.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text + "\n")
    }

    /// Records the use of what can run out, the limits, and the age of the transactions that hold back VACUUM.
    fn record_resources(&self) {
        process::record_disk_and_memory(&self.directory);
        let settings = self.instance.settings();
        gauge!("redoubt_memory_limit_bytes").set(settings.int(Parameter::MemoryLimit) as f64 * 1024.0);
        gauge!("redoubt_oldest_transaction_seconds").set(self.instance.oldest_transaction_age());
        if self.volume.get().is_some() {
            let prepared = self.instance.oldest_prepared_transaction_age();
            gauge!("redoubt_oldest_prepared_transaction_seconds").set(prepared);
            let slots_limit_mb = settings.int(Parameter::MaxSlotWalKeepSize) as f64;
            gauge!("redoubt_slots_limit_bytes").set((slots_limit_mb * 1024.0 * 1024.0).max(-1.0));
        }
    }

    fn render(&self) -> String {
        self.record_resources();
        process::record_compression();
        gauge!("redoubt_sessions").set(self.instance.session_count() as f64);
        gauge!("redoubt_unresolved_damage").set(super::damage::unresolved_damage().len() as f64);
        gauge!("redoubt_differing_pages").set(super::damage::differing_pages().min_count() as f64);
        let pool = self.engine.pool().stats();
        counter!("redoubt_mtrs_total").absolute(pool.mtr_count);
        counter!("redoubt_buffer_hits_total").absolute(pool.hits);
        counter!("redoubt_page_reads_total").absolute(pool.pages_fetched);
        counter!("redoubt_page_read_round_trips_total").absolute(pool.sequential_round_trips);
        gauge!("redoubt_buffer_pages").set(pool.cached_pages as f64);
        counter!("redoubt_file_cache_hits_total").absolute(pool.file_cache_hits);
        gauge!("redoubt_file_cache_pages").set(pool.file_cache_pages as f64);
        let temporary = self.engine.space().temporary_usage();
        gauge!("redoubt_temporary_table_buffer_pages").set(temporary.memory_pages as f64);
        gauge!("redoubt_temporary_table_file_pages").set(temporary.file_pages as f64);
        if let Some(shards) = &self.embedded_shards {
            node::record_counters(shards);
        }
        if let Some(own) = self.instance.cluster().map(|cluster| cluster.status().local_member) {
            gauge!("redoubt_is_writer").set(u8::from(own.role == Role::Writer));
            gauge!("redoubt_reader_lag_seconds").set(own.lag_us as f64 / 1e6);
        } else {
            gauge!("redoubt_is_writer").set(1);
        }
        let writer = self.volume.get().map(|volume| WriterStatus::collect(volume, &[], 0, None));
        if let Some(WriterStatus {
            tolerates: Some(FaultTolerance { writes, data }),
            disk_full,
            copies_missing,
            ..
        }) = writer
        {
            gauge!("redoubt_copies_missing").set(copies_missing);
            gauge!("redoubt_disk_full").set(u8::from(disk_full));
            gauge!("redoubt_write_failures_tolerated").set(writes);
            gauge!("redoubt_data_failures_tolerated").set(data);
        }
        let Some(status) = self.volume.get().map(Volume::status) else { return self.prometheus.render() };
        let change_log = self.engine.txns().change_log_summary();
        gauge!("redoubt_slots_lost").set(change_log.lost_slots.len() as f64);
        gauge!("redoubt_slots_retained_bytes").set(change_log.retained_bytes as f64);
        counter!("redoubt_redo_bytes_total").absolute(status.redo_bytes);
        counter!("redoubt_hedged_reads_total").absolute(status.hedged_reads);
        counter!("redoubt_damaged_reads_total").absolute(status.damaged_reads);
        gauge!("redoubt_vdl").set(status.vdl.get() as f64);
        gauge!("redoubt_unacked_bytes").set(status.unacked_bytes as f64);
        let throttle = self.volume.get().map(Volume::throttle_status).unwrap_or_default();
        gauge!("redoubt_write_backlog_seconds").set(throttle.backlog_us as f64 / 1e6);
        for (cause, waited_us) in
            redoubt_client::ThrottleCause::ALL.into_iter().zip(throttle.waited_us_by_cause)
        {
            counter!("redoubt_write_throttled_milliseconds_total", "cause" => cause.name())
                .absolute(waited_us / 1000);
        }
        for group in &status.groups {
            for segment in &group.segments {
                let labels = [("pg", group.pg.get().to_string()), ("node", segment.node.get().to_string())];
                let lag = group.pgcl.get().saturating_sub(segment.view.scl.get());
                gauge!("redoubt_quorum_lag_records", &labels).set(lag as f64);
                gauge!("redoubt_segment_ready", &labels).set(if segment.view.is_connected_and_current {
                    1.0
                } else {
                    0.0
                });
            }
        }
        (self.admin_callbacks.update_metrics)();
        self.prometheus.render()
    }
}
