//! Copies the server's own events to the files of `logging_collector`.

use super::escaping::LogFields;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::{Context, Layer};

pub(super) struct ToLogFiles;

impl<S: Subscriber> Layer<S> for ToLogFiles {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        redoubt_session::log_server_event(*event.metadata().level(), || {
            let mut text = String::new();
            // A field that cannot be printed leaves the text as far as it got.
            let _printed = LogFields.format_fields(Writer::new(&mut text), event);
            text
        });
    }
}
