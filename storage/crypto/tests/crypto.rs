//! Tests of the cipher, key parsing, and encrypted temporary files.

use redoubt_crypto::{AuthenticationError, Cipher, KeyError, MasterKeys, ScratchFile};
use std::os::unix::fs::FileExt;

fn keys(digits: &str) -> MasterKeys {
    let lines: Vec<_> = digits.chars().map(|digit| digit.to_string().repeat(64)).collect();
    MasterKeys::parse(&lines.join("\n")).expect("keys")
}

/// The test vector was produced with OpenSSL from the description in the manual.
#[test]
fn the_encrypted_format_is_stable() {
    let text = "997d11a8c321c9e39376b3e660000102030405060708090a0b0c0d0e0f1541a8508e4e0c954fe824e4dcbfe144";
    let stored: Vec<u8> =
        (0..text.len()).step_by(2).flat_map(|at| u8::from_str_radix(&text[at..at + 2], 16)).collect();
    assert_eq!(keys("1").decrypt(b"here", &stored), Ok(b"a row".to_vec()));
}

#[test]
fn decryption_requires_the_same_bytes_context_and_key() {
    let stored = keys("12").encrypt(b"here", b"a row");
    assert_ne!(stored, keys("12").encrypt(b"here", b"a row"));
    assert_eq!(keys("31").decrypt(b"here", &stored), Ok(b"a row".to_vec()));
    assert_eq!(keys("2").decrypt(b"here", &stored), Err(KeyError::UnknownKey(keys("1").current_key_id())));
    assert_eq!(keys("1").decrypt(b"there", &stored), Err(AuthenticationError.into()));
    for bit in 0..stored.len() * 8 {
        let mut changed = stored.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(keys("1").decrypt(b"here", &changed).is_err(), "bit {bit}");
        assert!(keys("1").decrypt(b"here", &stored[..bit / 8]).is_err(), "cut at {}", bit / 8);
    }
}

#[test]
fn key_files_are_parsed_and_validated() {
    let check = |text: &str, expect: Option<&str>| {
        let error = MasterKeys::parse(&text.replace('K', &"aB".repeat(32))).err();
        assert_eq!(error, expect.map(|reason| KeyError::SourceFailed(reason.into())), "{text}");
    };
    check("K", None);
    check("# new\r\n K\r\n\r\nK\r\n", None);
    check("# none\n", Some("there is no key"));
    check("K\nK0", Some("line 2 is not 64 hexadecimal digits"));
    check("correct horse", Some("line 1 is not 64 hexadecimal digits"));
}

#[test]
fn a_temporary_file_stores_encrypted_blocks() {
    let file = tempfile::tempfile().expect("a file");
    let scratch = ScratchFile::with_cipher(file.try_clone().expect("a handle"), 8, Some(Cipher::random()));
    let read = |block, mut bytes: Vec<u8>| scratch.read(block, &mut bytes).ok().map(|()| bytes);
    scratch.write(0, b"12345678").and_then(|()| scratch.write(2, b"abc")).expect("written");
    assert_eq!(read(0, vec![1; 8]), Some(b"12345678".to_vec()));
    assert_eq!(read(1, vec![1; 8]), Some(vec![0; 8]));
    assert_eq!(read(2, vec![1; 3]), Some(b"abc".to_vec()));
    let mut first = [0; 40];
    file.read_exact_at(&mut first, 0).and_then(|()| file.write_all_at(&first, 40)).expect("copied");
    assert_eq!(read(1, vec![1; 8]), None, "a block in another's place");
}
