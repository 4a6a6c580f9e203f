//! Finds the operating system user of a client on this machine.

use crate::listener::{ConnectionAddresses, connection_addresses};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::{LazyLock, Once};
use std::{fs, io};

/// The netlink message type that asks about a socket, and that answers (sock_diag(7)).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 16 + 56;
/// The size of `nlmsghdr` and `inet_diag_msg`. Attributes follow them, which are not needed.
const REPLY_BYTES: usize = 16 + 72;

/// The ID that the kernel reports for all users outside this process's user namespace, if there are such users.
static UNMAPPED_UID: LazyLock<Option<u32>> = LazyLock::new(|| {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let maps_all = map.split_whitespace().eq(["0", "0", "4294967295"]);
    let overflow = fs::read_to_string("/proc/sys/kernel/overflowuid").unwrap_or_default();
    (!maps_all).then(|| overflow.trim().parse().unwrap_or(65_534))
});

/// Whether the client of an accepted socket runs on this machine, as this process's user or as root. The caller must
/// have entered a tokio runtime.
pub fn is_client_the_owner(accepted: &OwnedFd) -> bool {
    client_uid(accepted).is_ok_and(|uid| uid.is_some_and(is_owner))
}

pub(crate) fn is_owner(uid: u32) -> bool {
    Some(uid) != *UNMAPPED_UID && (uid == 0 || uid == rustix::process::geteuid().as_raw())
}

/// Returns the user at the other end of a Unix-domain socket or of a loopback connection.
pub(crate) fn client_uid(accepted: &OwnedFd) -> io::Result<Option<u32>> {
    let Some(ends) = connection_addresses(accepted)? else { return unix_client_uid(accepted) };
    let uid = loopback_client_uid(ends);
    // If the client has reset this connection, its data can still be read, and the socket that was found may belong to
    // a later connection between the same ports. A connection that was reset has no peer address.
    connection_addresses(accepted)?;
    Ok(uid)
}

fn unix_client_uid(accepted: &OwnedFd) -> io::Result<Option<u32>> {
    let socket = socket2::SockRef::from(accepted);
    // An unnamed socket forwards a client of another machine, so its peer is our own router.
    if socket.local_addr()?.is_unnamed() {
        return Ok(None);
    }
    socket.set_nonblocking(true)?;
    // Tokio is used because rustix cannot represent the process ID 0 of a peer in another namespace.
    let stream = tokio::net::UnixStream::from_std(accepted.try_clone()?.into())?;
    Ok(stream.peer_cred().ok().map(|peer| peer.uid()))
}

fn loopback_client_uid((client, server): ConnectionAddresses) -> Option<u32> {
    static WARNING: Once = Once::new();
    let ends = [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    if !ends[0].ip().is_loopback() {
        return None;
    }
    let reply = describe_socket(ends).inspect_err(|error| {
        WARNING.call_once(|| tracing::warn!(%error, "could not find the user of a loopback client"));
    });
    uid_of_established_socket(&reply.ok()?, ends)
}

/// Asks the kernel about the TCP socket with this local and remote address. The kernel has answered by the time that
/// `send` returns.
fn describe_socket([local, remote]: [SocketAddr; 2]) -> io::Result<[u8; REPLY_BYTES]> {
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let padded = |address: IpAddr| match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    };
    let request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        // The sequence number and the sender.
        &[0; 8],
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &(1_u32 << TCP_ESTABLISHED).to_ne_bytes(),
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(remote.ip()),
        // Any interface, and no cookie.
        &[0; 4],
        &[0xff; 8],
    ];
    let protocol = Some(net::netlink::SOCK_DIAG);
    let kernel = net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    net::send(&kernel, &request.concat(), SendFlags::DONTWAIT)?;
    let mut reply = [0; REPLY_BYTES];
    net::recv(&kernel, &mut reply[..], RecvFlags::DONTWAIT)?;
    Ok(reply)
}

/// Returns the user of the socket that a reply describes. The kernel may instead describe a socket that listens on the
/// same port, or one that its process has closed, which has no inode and is reported as root's.
fn uid_of_established_socket(reply: &[u8; REPLY_BYTES], ends: [SocketAddr; 2]) -> Option<u32> {
    let message_type = u16::from_ne_bytes(bytes_at(reply, 4));
    let family = reply[16];
    let state = reply[17];
    // A client's IPv6 socket can connect to an IPv4 address, as Java's do.
    let address_at = |at| match u16::from(family) == AddressFamily::INET.as_raw() {
        true => IpAddr::from(bytes_at::<4>(reply, at)),
        false => IpAddr::from(bytes_at::<16>(reply, at)).to_canonical(),
    };
    let local = SocketAddr::new(address_at(24), u16::from_be_bytes(bytes_at(reply, 20)));
    let remote = SocketAddr::new(address_at(40), u16::from_be_bytes(bytes_at(reply, 22)));
    let uid = u32::from_ne_bytes(bytes_at(reply, 80));
    let inode = u32::from_ne_bytes(bytes_at(reply, 84));
    let is_open = message_type == SOCK_DIAG_BY_FAMILY && state == TCP_ESTABLISHED && inode != 0;
    (is_open && [local, remote] == ends).then_some(uid)
}

fn bytes_at<const N: usize>(reply: &[u8; REPLY_BYTES], at: usize) -> [u8; N] {
    std::array::from_fn(|index| reply[at + index])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    fn connect(listen: &str, to: &str) -> io::Result<(TcpStream, OwnedFd)> {
        let listener = TcpListener::bind((listen, 0))?;
        let client = TcpStream::connect((to, listener.local_addr()?.port()))?;
        Ok((client, listener.accept()?.0.into()))
    }

    #[test]
    fn only_an_open_socket_has_a_user() {
        let own = rustix::process::geteuid().as_raw();
        let mut addresses = vec![("127.0.0.1", "127.0.0.1")];
        if TcpListener::bind("[::1]:0").is_ok() {
            addresses.extend([("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")]);
            addresses.push(("::ffff:127.0.0.1", "127.0.0.1"));
        }
        for (listen, to) in addresses {
            for linger in [None, Some(Duration::ZERO)] {
                let (client, accepted) = connect(listen, to).expect("connected");
                assert_eq!(client_uid(&accepted).ok(), Some(Some(own)), "{to} to {listen}");
                socket2::SockRef::from(&client).set_linger(linger).expect("set");
                drop(client);
                assert!(!is_client_the_owner(&accepted), "{to} to {listen}, {linger:?}");
            }
        }
    }

    #[test]
    fn a_listener_is_not_taken_for_a_client() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let address = listener.local_addr().expect("an address");
        assert_eq!(loopback_client_uid((address, address)), None);
    }

    #[test]
    fn the_router_is_not_taken_for_its_client() {
        let (_router, forwarded) = std::os::unix::net::UnixStream::pair().expect("a pair");
        assert!(!is_client_the_owner(&forwarded.into()));
    }
}
