//! The operator's master keys, read from a file or a command. The first key encrypts; the others are old keys, used
//! only to decrypt.
//!
//! An environment variable names the source, so that every command and cluster member finds the keys in the same way,
//! and nothing in a data directory reveals where they are.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::{env, fmt, fs};

use crate::cipher::{AuthenticationError, Cipher, KEY_BYTES, TRAILER_BYTES};

const KEY_FILE_ENV_VAR: &str = "REDOUBT_KEY_FILE";
const KEY_COMMAND_ENV_VAR: &str = "REDOUBT_KEY_COMMAND";

static LOADED_KEYS: Mutex<Option<Arc<MasterKeys>>> = Mutex::new(None);

/// Whether this process encrypts what it stores.
pub fn is_encryption_enabled() -> bool {
    env_var(KEY_FILE_ENV_VAR).or_else(|| env_var(KEY_COMMAND_ENV_VAR)).is_some()
}

/// Identifies a key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId([u8; 8]);

/// An error in loading or using the master keys.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No key source is configured.
    #[error("it is encrypted; set {KEY_FILE_ENV_VAR} or {KEY_COMMAND_ENV_VAR}")]
    NoSource,
    /// The keys could not be read from their source.
    #[error("could not read the master keys: {0}")]
    SourceFailed(String),
    /// The source does not provide the key with this ID.
    #[error("it is encrypted with master key {0}, which is not among the given keys")]
    UnknownKey(KeyId),
    /// The key is available, but the data fails authentication.
    #[error(transparent)]
    Damaged(#[from] AuthenticationError),
}

/// A non-empty list of master keys, with the current key first.
#[derive(Debug)]
pub struct MasterKeys(Vec<Cipher>);

impl MasterKeys {
    /// Returns this process's keys, loading them from their source on first use.
    ///
    /// # Errors
    /// As [`MasterKeys::reload`].
    pub fn get() -> Result<Arc<Self>, KeyError> {
        let loaded = LOADED_KEYS.lock().unwrap_or_else(PoisonError::into_inner).clone();
        loaded.map_or_else(Self::reload, Ok)
    }

    /// Reloads the keys from their source.
    ///
    /// # Errors
    /// When no source is configured, or it fails. The process then keeps its previous keys.
    pub fn reload() -> Result<Arc<Self>, KeyError> {
        let keys = Arc::new(Self::read()?);
        *LOADED_KEYS.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&keys));
        Ok(keys)
    }

    /// Reads only the current key from the source, without the old keys. Does not change the process's loaded keys.
    ///
    /// # Errors
    /// As [`MasterKeys::reload`].
    pub fn read_current() -> Result<Self, KeyError> {
        Self::read().map(|keys| Self(keys.0.into_iter().take(1).collect()))
    }

    fn read() -> Result<Self, KeyError> {
        let text = match (env_var(KEY_FILE_ENV_VAR), env_var(KEY_COMMAND_ENV_VAR)) {
            (None, None) => return Err(KeyError::NoSource),
            (Some(_), Some(_)) => Err(format!("both {KEY_FILE_ENV_VAR} and {KEY_COMMAND_ENV_VAR} are set")),
            (Some(path), None) => fs::read(&path).map_err(|error| format!("\"{}\": {error}", path.display())),
            (None, Some(command)) => run_key_command(command),
        };
        Self::parse(&String::from_utf8_lossy(&text.map_err(KeyError::SourceFailed)?))
    }

    /// Parses one hexadecimal key per line, ignoring empty lines and lines that start with `#`.
    ///
    /// # Errors
    /// When a line is not a valid key. The error gives the line number, never the line's content.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let lines = (1..)
            .zip(text.lines().map(str::trim))
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let key = |(number, line)| {
            parse_hex_key(line).ok_or_else(|| format!("line {number} is not 64 hexadecimal digits"))
        };
        let keys: Vec<_> = lines.map(key).collect::<Result<_, _>>().map_err(KeyError::SourceFailed)?;
        if keys.is_empty() { Err(KeyError::SourceFailed("there is no key".into())) } else { Ok(Self(keys)) }
    }

    /// Returns the ID of the key used for encryption.
    pub fn current_key_id(&self) -> KeyId {
        KeyId::from_key(&self.0[0])
    }

    /// Encrypts a message with the current key, bound to `context`. The result starts with the key's ID.
    pub fn encrypt(&self, context: &[u8], message: &[u8]) -> Vec<u8> {
        let id = self.current_key_id().0;
        let mut bytes = [&id, message, &[0; TRAILER_BYTES]].concat();
        self.0[0].encrypt(context, &mut bytes[id.len()..]);
        bytes
    }

    /// Decrypts a message that was encrypted with any of the keys and bound to `context`.
    ///
    /// # Errors
    /// `UnknownKey` or `Damaged`.
    pub fn decrypt(&self, context: &[u8], bytes: &[u8]) -> Result<Vec<u8>, KeyError> {
        let id = KeyId::from_ciphertext(bytes).ok_or(AuthenticationError)?;
        let key = self.0.iter().find(|key| KeyId::from_key(key) == id).ok_or(KeyError::UnknownKey(id))?;
        let mut message = bytes[id.0.len()..].to_vec();
        let message_bytes = key.decrypt(context, &mut message)?.len();
        message.truncate(message_bytes);
        Ok(message)
    }
}

impl KeyId {
    /// Returns the ID of the key that a result of [`MasterKeys::encrypt`] was encrypted with.
    pub fn from_ciphertext(encrypted: &[u8]) -> Option<Self> {
        encrypted.first_chunk().copied().map(Self)
    }

    /// Computes a key's ID by deriving a value from the key and a fixed label. A message's key is derived in the same
    /// way, with a salt in place of the label. The label is shorter than any salt, so the ID never reveals part of a
    /// message's key.
    fn from_key(key: &Cipher) -> Self {
        Self::from_ciphertext(key.derive(b"key id").as_ref()).expect("SHA-256 is longer than an id")
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

fn env_var(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

fn run_key_command(command: OsString) -> Result<Vec<u8>, String> {
    match Command::new("/bin/sh")
        .arg("-c")
        .arg(command)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
    {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(format!("{KEY_COMMAND_ENV_VAR} ended with {}", output.status)),
        Err(error) => Err(format!("{KEY_COMMAND_ENV_VAR}: {error}")),
    }
}

fn parse_hex_key(line: &str) -> Option<Cipher> {
    let digits: Vec<u32> = line.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let byte = |at: usize| (digits[2 * at] << 4 | digits[2 * at + 1]) as u8;
    (digits.len() == 2 * KEY_BYTES).then(|| Cipher::new(std::array::from_fn(byte)))
}
