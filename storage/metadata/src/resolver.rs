//! Host name resolution, in place of ureq's own resolver. That one starts a thread for every request, and panics if the
//! thread cannot be started. Linux refuses new threads while the process replaces itself during an upgrade.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::{Error, config::Config, http::Uri};

/// The capacity of [`ResolvedSocketAddrs`].
const MAX_ADDRESSES: usize = 16;

/// A resolver for URLs that include an explicit port.
#[derive(Debug)]
pub(crate) struct HostResolver;

impl Resolver for HostResolver {
    fn resolve(&self, uri: &Uri, _: &Config, timeout: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let server = uri.authority().ok_or(Error::HostNotFound)?.to_string();
        let mut found = self.empty();
        if let Ok(address) = server.parse::<SocketAddr>() {
            found.push(address);
            return Ok(found);
        }
        // A lookup cannot be interrupted, so it runs on a thread that is abandoned on timeout.
        let (sender, answer) = mpsc::channel();
        let look_up = move || sender.send(server.to_socket_addrs()).is_ok();
        if std::thread::Builder::new().spawn(look_up.clone()).is_err() {
            look_up();
        }
        let addresses = answer.recv_timeout(*timeout.after).map_err(|_| Error::Timeout(timeout.reason))??;
        addresses.take(MAX_ADDRESSES).for_each(|address| found.push(address));
        if found.is_empty() { Err(Error::HostNotFound) } else { Ok(found) }
    }
}
