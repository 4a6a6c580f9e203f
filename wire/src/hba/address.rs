//! The address field of a rule.

use super::fields::Token;
use std::cell::OnceCell;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AddressMatch {
    All,
    SameHost,
    SameNet,
    Network {
        address: IpAddr,
        mask: IpAddr,
    },
    /// A host name, or a domain suffix if it begins with a dot.
    Name(String),
}

impl AddressMatch {
    /// Parses an address field. `next_word` supplies the mask for an address that has no prefix length.
    pub(super) fn parse(
        token: &Token,
        next_word: impl FnOnce() -> Result<String, String>,
    ) -> Result<Self, String> {
        let word = token.text.as_str();
        if let Some((address, bits)) = word.split_once('/') {
            let address = address.parse().map_err(|_| format!("invalid IP address \"{address}\""))?;
            let mask = match (address, bits.parse::<u32>()) {
                (IpAddr::V4(_), Ok(bits @ ..=32)) | (IpAddr::V6(_), Ok(bits @ ..=128)) => {
                    prefix_mask(address, bits)
                }
                _ => return Err(format!("invalid CIDR mask in address \"{word}\"")),
            };
            return Ok(Self::Network { address, mask });
        }
        Ok(match (token.as_keyword(), word.parse::<IpAddr>()) {
            (Some("all"), _) => Self::All,
            (Some("samehost"), _) => Self::SameHost,
            (Some("samenet"), _) => Self::SameNet,
            (_, Err(_)) => Self::Name(word.into()),
            (_, Ok(address)) => {
                let mask = next_word()?;
                let mask: IpAddr = mask.parse().map_err(|_| format!("invalid IP mask \"{mask}\""))?;
                if address.is_ipv4() != mask.is_ipv4() {
                    return Err("IP address and mask do not match".into());
                }
                Self::Network { address, mask }
            }
        })
    }

    /// Returns the address and mask as `pg_hba_file_rules` shows them.
    pub(super) fn describe(self) -> (String, Option<String>) {
        match self {
            Self::All => ("all".into(), None),
            Self::SameHost => ("samehost".into(), None),
            Self::SameNet => ("samenet".into(), None),
            Self::Network { address, mask } => (address.to_string(), Some(mask.to_string())),
            Self::Name(name) => (name, None),
        }
    }

    /// Whether the client's address matches. `client_name` caches the client's resolved host name for later rules.
    pub(super) fn contains(
        &self,
        client: IpAddr,
        client_name: &OnceCell<Option<String>>,
    ) -> io::Result<bool> {
        let client = client.to_canonical();
        Ok(match self {
            Self::All => true,
            Self::SameHost => if_addrs::get_if_addrs()?.iter().any(|interface| interface.ip() == client),
            Self::SameNet => if_addrs::get_if_addrs()?.iter().any(|interface| match &interface.addr {
                if_addrs::IfAddr::V4(own) => is_in_network(client, own.ip.into(), own.netmask.into()),
                if_addrs::IfAddr::V6(own) => is_in_network(client, own.ip.into(), own.netmask.into()),
            }),
            Self::Network { address, mask } => is_in_network(client, *address, *mask),
            Self::Name(pattern) => {
                let name =
                    client_name.get_or_init(|| redoubt_session::run_blocking(|| verified_host_name(client)));
                let pattern = pattern.to_ascii_lowercase();
                name.as_ref().is_some_and(|name| {
                    *name == pattern || pattern.starts_with('.') && name.ends_with(&pattern)
                })
            }
        })
    }
}

fn prefix_mask(address: IpAddr, bits: u32) -> IpAddr {
    match address {
        IpAddr::V4(_) => (!u32::MAX.unbounded_shr(bits)).to_be_bytes().into(),
        IpAddr::V6(_) => (!u128::MAX.unbounded_shr(bits)).to_be_bytes().into(),
    }
}

fn is_in_network(client: IpAddr, network: IpAddr, mask: IpAddr) -> bool {
    match (client, network, mask) {
        (IpAddr::V4(client), IpAddr::V4(network), IpAddr::V4(mask)) => client & mask == network & mask,
        (IpAddr::V6(client), IpAddr::V6(network), IpAddr::V6(mask)) => client & mask == network & mask,
        _ => false,
    }
}

/// Returns the client's host name. The owner of an address controls its reverse DNS record, so the name is accepted
/// only if it resolves back to the address.
fn verified_host_name(client: IpAddr) -> Option<String> {
    let name = dns_lookup::lookup_addr(&client).ok().filter(|name| name.parse::<IpAddr>().is_err())?;
    let mut addresses = (name.as_str(), 0).to_socket_addrs().ok()?;
    addresses.any(|address| address.ip() == client).then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leading_dot_matches_a_domain() {
        let name = OnceCell::from(Some("app.example.org".to_owned()));
        let matches = |pattern: &str| {
            AddressMatch::Name(pattern.into())
                .contains([127, 0, 0, 1].into(), &name)
                .expect("the name is known")
        };
        assert!(matches("APP.example.org") && matches(".example.org"));
        assert!(!matches("example.org") && !matches(".app.example.org"));
    }
}
