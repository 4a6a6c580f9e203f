//! Resumes a paused cluster for commands that need a writer, just as a client connection would.

use super::link::{Request, RouterLink, RouterMessage};
use super::progress_wait;
use crate::datadir::requests;
use crate::error::{Error, Result};
use std::io;
use std::path::Path;
use std::time::Duration;

/// A guard that keeps the cluster from pausing while it lives.
pub(crate) struct KeepAwakeGuard {
    _link: Option<RouterLink>,
}

impl KeepAwakeGuard {
    /// Resumes the cluster in `dir` and waits for a writer, if the cluster is running and can pause. Any other cluster
    /// is left as it is. Without a `limit`, waits for as long as an instance is starting.
    pub(crate) fn acquire(dir: &Path, limit: Option<Duration>) -> Result<Self> {
        let link = RouterLink::connect(dir).ok();
        let sign = || {
            if limit.is_some() {
                None
            } else {
                progress_wait::starting_instance_progress(&super::fetch_members(dir).ok()??)
            }
        };
        let awake = || match link.as_ref().map(wake_cluster_and_check_if_resuming) {
            Some(Ok(true)) => None,
            Some(Err(error)) if requests::is_timeout(&error) => Some(Err(Error::NoResponse("the router"))),
            _ => Some(Ok(())),
        };
        progress_wait::poll_while_progressing(
            limit.unwrap_or(progress_wait::STALL_TIMEOUT),
            "the paused cluster to wake",
            sign,
            awake,
        )
        .ok_or_else(|| {
            Error::Unavailable("the paused cluster did not start a writer; see its log".into())
        })??;
        Ok(Self { _link: link })
    }
}

/// Asks the router to resume a paused cluster, and returns whether it is still resuming. Sends `Status` after `Wake` to
/// be sure of a response: `Wake` gets none if there is nothing to wait for.
fn wake_cluster_and_check_if_resuming(link: &RouterLink) -> io::Result<bool> {
    [Request::Wake, Request::Status].iter().try_for_each(|request| link.send(request, &[]))?;
    match link.receive::<RouterMessage>()?.0 {
        RouterMessage::Waking => link.receive::<RouterMessage>().map(|_| true),
        _ => Ok(false),
    }
}
