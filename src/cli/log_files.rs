//! Copies the server's own log events to the log files of `logging_collector`.

use super::escaping::EscapingFieldFormatter;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::{Context, Layer};

pub(super) struct LogFileLayer;

impl<S: Subscriber> Layer<S> for LogFileLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        redoubt_session::copy_server_event_to_files(*event.metadata().level(), || {
            let mut text = String::new();
            // If a field cannot be formatted, the text written so far is used.
            let _printed = EscapingFieldFormatter.format_fields(Writer::new(&mut text), event);
            text
        });
    }
}
