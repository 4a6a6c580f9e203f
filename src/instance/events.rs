//! The events that the console lists (`console/src/history/events.rs`).
//!
//! Any crate can turn a log line into an event by giving it the target `event::PAGE_KIND`, as in
//! `tracing::info!(target: "event::backup", ...)`. Targets are not printed in the log.

use redoubt_console::history::{EventKind, EventLevel, RecentEvents};
use std::fmt::{Debug, Write};
use std::sync::{Arc, LazyLock};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The recent events. They are global to the process, because events also occur while the volume is still being opened.
pub(super) static RECENT_EVENTS: LazyLock<Arc<RecentEvents>> = LazyLock::new(Arc::default);

/// A tracing layer that records the log lines that are marked as events.
pub(crate) struct EventLayer;

#[derive(Default)]
struct LogLineFields {
    message: String,
    other_fields: String,
}

/// Records an event without writing a log line.
pub(crate) fn record(kind: EventKind, level: EventLevel, message: &str, detail: &str) {
    let now_ms = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64);
    RECENT_EVENTS.record(now_ms, kind, level, message, detail);
}

impl<S: Subscriber> Layer<S> for EventLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(kind) = event.metadata().target().strip_prefix("event::").and_then(EventKind::from_name)
        else {
            return;
        };
        let level = match *event.metadata().level() {
            Level::ERROR => EventLevel::Error,
            Level::WARN => EventLevel::Warning,
            _ => EventLevel::Info,
        };
        let mut fields = LogLineFields::default();
        event.record(&mut fields);
        record(kind, level, &fields.message, fields.other_fields.trim_start());
    }
}

impl Visit for LogLineFields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _cannot_fail = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.other_fields, " {name}={value:?}"),
        };
    }
}
