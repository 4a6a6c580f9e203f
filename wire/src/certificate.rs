//! The names in a client's certificate, which the handshake has verified.

use crate::tls::element;
use rustls::pki_types::CertificateDer;

const SET: u8 = 0x31;
const SEQUENCE: u8 = 0x30;
const OBJECT_IDENTIFIER: u8 = 0x06;
/// UTF8String, PrintableString, TeletexString, IA5String.
const STRINGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];

/// A distinguished name: its parts, the widest first, each with its attributes.
#[derive(Clone)]
pub(crate) struct Name(Vec<Vec<(String, String)>>);

/// Subject and issuer. A certificate whose names are not text counts as none.
pub(crate) fn names(certificate: &CertificateDer<'_>) -> Option<[Name; 2]> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    Some([Name::parse(parsed.subject())?, Name::parse(parsed.issuer())?])
}

impl Name {
    fn parse(bytes: &[u8]) -> Option<Name> {
        let attribute = |bytes| {
            let (kind, value) = element(bytes, OBJECT_IDENTIFIER)?;
            let (value, _) = STRINGS.iter().find_map(|tag| element(value, *tag))?;
            Some((label(kind), str::from_utf8(value).ok().filter(|value| !value.contains('\0'))?.to_owned()))
        };
        each(bytes, SET, |part| each(part, SEQUENCE, attribute)).map(Name)
    }

    pub(crate) fn common_name(&self) -> Option<String> {
        self.0.iter().flatten().find(|(label, _)| label == "CN").map(|(_, value)| value.clone())
    }

    /// As `pg_stat_ssl` shows it.
    pub(crate) fn with_slashes(&self) -> String {
        self.0.iter().flatten().map(|(label, value)| format!("/{label}={value}")).collect()
    }

    /// By RFC 2253, as `clientname=DN` compares it.
    pub(crate) fn with_commas(&self) -> String {
        let attribute = |(label, value): &(String, String)| format!("{label}={}", escaped(value));
        let parts =
            self.0.iter().rev().map(|part| Vec::from_iter(part.iter().rev().map(attribute)).join("+"));
        Vec::from_iter(parts).join(",")
    }
}

fn each<'a, T>(mut bytes: &'a [u8], tag: u8, read: impl Fn(&'a [u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (content, rest) = element(bytes, tag)?;
        all.push(read(content)?);
        bytes = rest;
    }
    Some(all)
}

fn escaped(value: &str) -> String {
    let escape = |(at, byte): (usize, u8)| match char::from(byte) {
        c if ",+\"\\<>;".contains(c) || at == 0 && "# ".contains(c) || at + 1 == value.len() && c == ' ' => {
            format!("\\{c}")
        }
        c @ ' '..='~' => c.into(),
        _ => format!("\\{byte:02X}"),
    };
    value.bytes().enumerate().map(escape).collect()
}

fn label(identifier: &[u8]) -> String {
    String::from(match identifier {
        [85, 4, 3] => "CN",
        [85, 4, 5] => "serialNumber",
        [85, 4, 6] => "C",
        [85, 4, 7] => "L",
        [85, 4, 8] => "ST",
        [85, 4, 10] => "O",
        [85, 4, 11] => "OU",
        [9, 146, 38, 137, 147, 242, 44, 100, 1, 1] => "UID",
        [9, 146, 38, 137, 147, 242, 44, 100, 1, 25] => "DC",
        [42, 134, 72, 134, 247, 13, 1, 9, 1] => "emailAddress",
        other => return crate::token::hex(other),
    })
}
