//! Commands that need a writer end a pause, as a client does.

use super::link::{Link, Order, Request};
use crate::error::{Error, Result};
use std::path::Path;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(120);
const LOOK: Duration = Duration::from_millis(20);

/// The cluster does not pause while this lives.
pub(crate) struct Awake {
    _link: Option<Link>,
}

impl Awake {
    /// Waits for a writer if the cluster in `dir` runs and can pause. Any other is left as it is.
    pub(crate) fn keep(dir: &Path, limit: Option<Duration>) -> Result<Self> {
        let (link, begun) = (Link::connect(dir).ok(), Instant::now());
        while link.as_ref().is_some_and(is_waking) {
            if begun.elapsed() > limit.unwrap_or(LIMIT) {
                return Err(Error::Unavailable(
                    "the paused cluster starts no writer; its log says why".into(),
                ));
            }
            std::thread::park_timeout(LOOK);
        }
        Ok(Self { _link: link })
    }
}

/// Only the second request is answered if there is nothing to wait for, and by routers of earlier releases.
fn is_waking(link: &Link) -> bool {
    let sent = [Request::Wake, Request::Status].iter().try_for_each(|request| link.send(request, &[]));
    matches!(sent.and_then(|()| link.receive()), Ok((Order::Waking, _))) && link.receive::<Order>().is_ok()
}
