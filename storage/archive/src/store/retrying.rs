//! Requests of long jobs, which outlast a bucket that throttles or is away, and downloads that go on where they broke off.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, thread};

use futures_util::TryStreamExt;
use object_store::client::HttpErrorKind;
use object_store::{Error, GetOptions, GetRange, ObjectMeta, Result};

use super::{ENCRYPTED_MAGIC, Store, check_room, checked, make_directory};
use crate::name::{Kind, Name};
use crate::s3::{status_of, transport_error};

/// A request is given up when it has failed for so long.
const PATIENCE: Duration = Duration::from_secs(600);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// Whether the stores that this process opens are patient.
pub(super) static IS_PATIENT: AtomicBool = AtomicBool::new(false);
/// Until a bucket has answered, a refusal or a failure to connect more likely comes of a mistyped key or URL.
static HAS_ANSWERED: AtomicBool = AtomicBool::new(false);

/// For a process that does one long job: from now on, it repeats requests to buckets for ten minutes.
pub fn outlast_outages() {
    IS_PATIENT.store(true, Relaxed);
}

impl Store {
    /// Makes a request that does no harm when it is repeated.
    pub(super) fn retrying<T>(&self, mut request: impl FnMut() -> Result<T>) -> Result<T> {
        if self.runtime.is_none() {
            return request();
        }
        let (mut pause, mut failing_since) = (FIRST_PAUSE, None);
        loop {
            let error = match request() {
                Err(error) if self.is_patient.load(Relaxed) && may_pass(&error) => error,
                answer => return answer.inspect(|_| HAS_ANSWERED.store(true, Relaxed)),
            };
            if failing_since.is_none() {
                tracing::warn!("{}; trying again for {} s", self.location.failed(&error), PATIENCE.as_secs());
            }
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE {
                // A job that goes on with other objects must not wait as long for each.
                self.is_patient.store(false, Relaxed);
                return Err(error);
            }
            thread::park_timeout(pause);
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// An object of a bucket, as it is stored.
    pub(super) fn download(&self, name: &Name) -> Result<Vec<u8>> {
        // A manifest is read also to learn that it has not expired; README, rule 14.
        let kept = self.kept_path(name).filter(|_| matches!(name.kind, Kind::Images | Kind::Log));
        if let Some(object) = kept.iter().flat_map(fs::read).find(|object| checked(name, object).is_ok()) {
            return Ok(object);
        }
        let (mut object, mut version) = (Vec::new(), None);
        self.retrying(|| {
            loop {
                let before_bytes = object.len();
                match self.wait(self.download_rest(name, &mut object, &mut version)) {
                    // A repair has replaced it.
                    Err(Error::Precondition { .. }) if before_bytes > 0 => {
                        (object, version) = (Vec::new(), None)
                    }
                    // The client limits the time of a request. However slow the link is, one that got bytes has not failed.
                    Err(_) if object.len() > before_bytes => {}
                    ended => return ended,
                }
            }
        })?;
        let may_be_kept = !redoubt_crypto::is_on() || object.starts_with(ENCRYPTED_MAGIC);
        if let Some((folder, path)) = self.downloads.as_ref().zip(kept).filter(|_| may_be_kept) {
            // Its checksum tells whether it is whole, so it is not flushed.
            let _fetched_again = make_directory(folder)
                .and_then(|()| check_room(folder))
                .and_then(|()| fs::write(path, &object));
        }
        Ok(object)
    }

    async fn download_rest(
        &self,
        name: &Name,
        object: &mut Vec<u8>,
        version: &mut Option<ObjectMeta>,
    ) -> Result<()> {
        let have_bytes = object.len() as u64;
        let options = match version.as_ref().filter(|_| have_bytes > 0) {
            None => GetOptions::default(),
            Some(version) if have_bytes >= version.size => return Ok(()),
            Some(version) => GetOptions {
                range: Some(GetRange::Offset(have_bytes)),
                if_match: version.e_tag.clone(),
                ..GetOptions::default()
            },
        };
        let answer = self.objects.get_opts(&self.path(&name.to_string()), options).await?;
        *version = Some(answer.meta.clone());
        let mut body = answer.into_stream();
        while let Some(bytes) = body.try_next().await? {
            object.extend_from_slice(&bytes);
        }
        Ok(())
    }

    /// Two volumes may have objects of one name.
    fn kept_path(&self, name: &Name) -> Option<PathBuf> {
        let mut folder = DefaultHasher::new();
        self.location.to_string().hash(&mut folder);
        Some(self.downloads.as_ref()?.join(format!(
            "{:x}-{}",
            folder.finish(),
            name.to_string().replace('/', "-")
        )))
    }
}

fn may_pass(error: &Error) -> bool {
    let (text, has_answered) = (error.to_string(), HAS_ANSWERED.load(Relaxed));
    match (status_of(error), transport_error(error)) {
        (Some(408 | 429 | 500 | 502..=504), _) => true,
        (Some(_), _) => text.contains("RequestTimeout") || has_answered && text.contains("ExpiredToken"),
        (None, Some(cause)) => has_answered || cause != HttpErrorKind::Connect,
        (None, None) => has_answered && matches!(error, Error::Generic { .. }),
    }
}
