//! The operator's keys, from a file or a command. The first encrypts; the others are former ones, and only decrypt.
//!
//! The environment names their source, so that every command and every member of a cluster finds them alike, and nothing in a
//! data directory says where they are.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::{env, fmt, fs};

use crate::cipher::{Cipher, KEY_BYTES, NotAuthentic, TRAILER_BYTES};

const FILE: &str = "REDOUBT_KEY_FILE";
const COMMAND: &str = "REDOUBT_KEY_COMMAND";

static LOADED: Mutex<Option<Arc<MasterKeys>>> = Mutex::new(None);

/// Whether this process encrypts what it stores.
pub fn is_on() -> bool {
    variable(FILE).or_else(|| variable(COMMAND)).is_some()
}

/// Names a key without giving it away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId([u8; 8]);

/// Why there is no key for something.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No source is named.
    #[error("it is encrypted; set {FILE} or {COMMAND}")]
    NoSource,
    /// The source gives no keys.
    #[error("could not read the master keys: {0}")]
    Source(String),
    /// The source lacks this one.
    #[error("it is encrypted with master key {0}, which is not among the given keys")]
    Unknown(KeyId),
    /// The key is there, and the data is not what it encrypted.
    #[error(transparent)]
    Damaged(#[from] NotAuthentic),
}

/// At least one key.
#[derive(Debug)]
pub struct MasterKeys(Vec<Cipher>);

impl MasterKeys {
    /// The keys of this process. Their source is asked the first time.
    ///
    /// # Errors
    /// As [`MasterKeys::reload`].
    pub fn get() -> Result<Arc<Self>, KeyError> {
        let loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner).clone();
        loaded.map_or_else(Self::reload, Ok)
    }

    /// Asks the source again.
    ///
    /// # Errors
    /// When there is none, or it fails. The process keeps the keys that it had.
    pub fn reload() -> Result<Arc<Self>, KeyError> {
        let keys = Arc::new(Self::read()?);
        *LOADED.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&keys));
        Ok(keys)
    }

    /// The first key that the source gives now, without the former ones. The process keeps the keys that it has.
    ///
    /// # Errors
    /// As [`MasterKeys::reload`].
    pub fn read_current() -> Result<Self, KeyError> {
        Self::read().map(|keys| Self(keys.0.into_iter().take(1).collect()))
    }

    fn read() -> Result<Self, KeyError> {
        let text = match (variable(FILE), variable(COMMAND)) {
            (None, None) => return Err(KeyError::NoSource),
            (Some(_), Some(_)) => Err(format!("both {FILE} and {COMMAND} are set")),
            (Some(path), None) => fs::read(&path).map_err(|error| format!("\"{}\": {error}", path.display())),
            (None, Some(command)) => output_of(command),
        };
        Self::parse(&String::from_utf8_lossy(&text.map_err(KeyError::Source)?))
    }

    /// One key a line, in hexadecimal; empty lines and those that begin with `#` do not count.
    ///
    /// # Errors
    /// Names the line that is no key, and never shows it.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let lines = (1..)
            .zip(text.lines().map(str::trim))
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let key = |(number, line)| {
            from_hex(line).ok_or_else(|| format!("line {number} is not 64 hexadecimal digits"))
        };
        let keys: Vec<_> = lines.map(key).collect::<Result<_, _>>().map_err(KeyError::Source)?;
        if keys.is_empty() { Err(KeyError::Source("there is no key".into())) } else { Ok(Self(keys)) }
    }

    /// The key that encrypts.
    pub fn current(&self) -> KeyId {
        KeyId::of(&self.0[0])
    }

    /// The current key's id, then the message encrypted for `place`.
    pub fn encrypt(&self, place: &[u8], message: &[u8]) -> Vec<u8> {
        let id = self.current().0;
        let mut bytes = [&id, message, &[0; TRAILER_BYTES]].concat();
        self.0[0].encrypt(place, &mut bytes[id.len()..]);
        bytes
    }

    /// The message that any of the keys has encrypted for `place`.
    ///
    /// # Errors
    /// `Unknown` or `Damaged`.
    pub fn decrypt(&self, place: &[u8], bytes: &[u8]) -> Result<Vec<u8>, KeyError> {
        let id = KeyId::named_in(bytes).ok_or(NotAuthentic)?;
        let key = self.0.iter().find(|key| KeyId::of(key) == id).ok_or(KeyError::Unknown(id))?;
        let mut message = bytes[id.0.len()..].to_vec();
        let message_bytes = key.decrypt(place, &mut message)?.len();
        message.truncate(message_bytes);
        Ok(message)
    }
}

impl KeyId {
    /// The key that a result of [`MasterKeys::encrypt`] needs.
    pub fn named_in(encrypted: &[u8]) -> Option<Self> {
        encrypted.first_chunk().copied().map(Self)
    }

    /// The label is shorter than a salt, so this is a part of no message's key.
    fn of(key: &Cipher) -> Self {
        Self::named_in(key.derive(b"key id").as_ref()).expect("SHA-256 is longer than an id")
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

fn output_of(command: OsString) -> Result<Vec<u8>, String> {
    match Command::new("/bin/sh")
        .arg("-c")
        .arg(command)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
    {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(format!("{COMMAND} ended with {}", output.status)),
        Err(error) => Err(format!("{COMMAND}: {error}")),
    }
}

fn from_hex(line: &str) -> Option<Cipher> {
    let digits: Vec<u32> = line.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let byte = |at: usize| (digits[2 * at] << 4 | digits[2 * at + 1]) as u8;
    (digits.len() == 2 * KEY_BYTES).then(|| Cipher::new(std::array::from_fn(byte)))
}
