//! Commands that need a writer end a pause, as a client does.

use super::link::{Link, Order, Request};
use super::waiting;
use crate::datadir::requests;
use crate::error::{Error, Result};
use std::io;
use std::path::Path;
use std::time::Duration;

/// The cluster does not pause while this lives.
pub(crate) struct Awake {
    _link: Option<Link>,
}

impl Awake {
    /// Waits for a writer if the cluster in `dir` runs and can pause. Any other is left as it is. Without a `limit`,
    /// it waits for as long as an instance is starting.
    pub(crate) fn keep(dir: &Path, limit: Option<Duration>) -> Result<Self> {
        let link = Link::connect(dir).ok();
        let sign = || if limit.is_some() { None } else { waiting::starting(&super::members(dir).ok()??) };
        let awake = || match link.as_ref().map(is_waking) {
            Some(Ok(true)) => None,
            Some(Err(error)) if requests::is_timeout(&error) => Some(Err(Error::NoAnswer("the router"))),
            _ => Some(Ok(())),
        };
        waiting::poll(limit.unwrap_or(waiting::LIMIT), "the paused cluster to wake", sign, awake)
            .ok_or_else(|| {
                Error::Unavailable("the paused cluster starts no writer; its log says why".into())
            })??;
        Ok(Self { _link: link })
    }
}

/// Only the second request is answered if there is nothing to wait for, and by routers of earlier releases.
fn is_waking(link: &Link) -> io::Result<bool> {
    [Request::Wake, Request::Status].iter().try_for_each(|request| link.send(request, &[]))?;
    match link.receive::<Order>()?.0 {
        Order::Waking => link.receive::<Order>().map(|_| true),
        _ => Ok(false),
    }
}
