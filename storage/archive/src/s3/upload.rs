//! Uploads, which learn from their failures what a bucket and the link to it need.

use std::collections::BTreeMap;
use std::time::Instant;

use object_store::client::HttpErrorKind;
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, PutPayload, PutResult, Result};
use parking_lot::Mutex;

use super::{Bucket, REQUEST_LIMIT, RequestOptions, status_of, transport_error};

/// So much passes any link in the usual time. A small upload thus never waits long for a store that hangs.
const SMALL_BYTES: usize = 16 << 10;
const MAX_DOUBLINGS: u32 = 6;

static LEARNED: Mutex<BTreeMap<Bucket, Learned>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, Default)]
struct Learned {
    options: RequestOptions,
    /// The size of the upload for which the time limit was last raised.
    late_bytes: usize,
}

impl Bucket {
    /// Object Lock takes no upload without a checksum, and some stores take none with one, so a refusal is followed by the
    /// other form. When an upload runs out of time, the next have twice as much, until one of its size is quick again.
    pub(crate) async fn upload(&self, path: &Path, payload: PutPayload, mode: PutMode) -> Result<PutResult> {
        let put = async |options| {
            let client =
                self.client(options).map_err(|error| Error::Generic { store: "S3", source: error.into() })?;
            client.put_opts(path, payload.clone(), mode.clone().into()).await
        };
        let (bytes, begun) = (payload.content_length(), Instant::now());
        let most_doublings = MAX_DOUBLINGS.min(bytes.div_ceil(SMALL_BYTES).next_power_of_two().ilog2());
        let mut options = LEARNED.lock().get(self).copied().unwrap_or_default().options;
        options.doublings = options.doublings.min(most_doublings);
        let mut answer = put(options).await;
        if answer.as_ref().is_err_and(|error| status_of(error) == Some(400)) {
            options.has_checksum = !options.has_checksum;
            match put(options).await {
                // It is about the checksum, and must not be taken for a lack of conditional writes.
                Err(error) if status_of(&error) == Some(501) && !names_checksum(&answer) => {}
                second => answer = second,
            }
        }
        let mut all = LEARNED.lock();
        let learned = all.entry(self.clone()).or_default();
        match &answer {
            Ok(_) => {
                learned.options.has_checksum = options.has_checksum;
                if bytes >= learned.late_bytes && begun.elapsed() < REQUEST_LIMIT / 2 {
                    learned.options.doublings = 0;
                }
            }
            Err(error) => {
                let is_late = transport_error(error) == Some(HttpErrorKind::Timeout)
                    && begun.elapsed() >= REQUEST_LIMIT;
                if is_late && (learned.options.doublings..most_doublings).contains(&options.doublings) {
                    (learned.options.doublings, learned.late_bytes) = (options.doublings + 1, bytes);
                }
            }
        }
        answer
    }
}

fn names_checksum(answer: &Result<PutResult>) -> bool {
    let text = answer.as_ref().err().map(|error| error.to_string().to_lowercase()).unwrap_or_default();
    text.contains("checksum") || text.contains("md5")
}
