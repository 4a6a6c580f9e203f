//! OpenPGP messages (RFC 4880) encrypted with a password or a public key. A message is a session key packet followed by
//! a data packet.

mod options;
mod public_key;

use super::cipher::{Cipher, xor};
use super::{hash_by_name, pgcrypto_error, text_or_bytea_bytes};
use crate::calls::{call_built_in, random_bytes, scalar};
use crate::definition::ExtensionDefinition;
use miniz_oxide::{deflate, inflate};
use options::{CipherAlgorithm, DIGESTS, Options};
use public_key::PgpKey;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::extension::{IntoDatum, arg};
use redoubt_functions::{CallContext, Datum};
use sha1::{Digest, Sha1};

const PUBLIC_SESSION_KEY_TAG: u8 = 1;
const SYMMETRIC_SESSION_KEY_TAG: u8 = 3;
const MARKER_TAG: u8 = 10;
const COMPRESSED_DATA_TAG: u8 = 8;
const UNPROTECTED_DATA_TAG: u8 = 9;
const LITERAL_DATA_TAG: u8 = 11;
const PROTECTED_DATA_TAG: u8 = 18;
/// The header of the modification detection code (MDC) packet. That packet ends integrity-protected data and contains
/// the data's SHA-1.
const MDC_HEADER: [u8; 2] = [0xd3, 20];
const MAX_INFLATED_BYTES: usize = 1 << 30;
/// The number of seconds from 1970-01-01 to 2000-01-01.
const POSTGRES_EPOCH_UNIX_S: i64 = 946_684_800;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    for more in ["", ", text"] {
        for (suffix, data) in [("", "text"), ("_bytea", "bytea")] {
            x.function(&format!("pgp_sym_encrypt{suffix}({data}, text{more}) bytea"), encrypt).volatile();
            x.function(&format!("pgp_pub_encrypt{suffix}({data}, bytea{more}) bytea"), encrypt).volatile();
        }
        x.function(&format!("pgp_sym_decrypt(bytea, text{more}) text"), decrypt_text);
        x.function(&format!("pgp_sym_decrypt_bytea(bytea, text{more}) bytea"), decrypt_bytes);
    }
    for more in ["", ", text", ", text, text"] {
        x.function(&format!("pgp_pub_decrypt(bytea, bytea{more}) text"), decrypt_text);
        x.function(&format!("pgp_pub_decrypt_bytea(bytea, bytea{more}) bytea"), decrypt_bytes);
    }
    x.function("pgp_key_id(bytea) text", scalar!(|message: &[u8]| key_id(message)));
}

fn corrupt_data_error() -> PgError {
    pgcrypto_error("Wrong key or corrupt data")
}

fn parse_options(text: Option<&Datum>) -> PgResult<Options> {
    Options::parse(text.map_or(Ok(""), Datum::as_str)?)
}

fn encode_packet(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![0xc0 | tag];
    match parts.iter().map(|part| part.len()).sum::<usize>() {
        len @ ..192 => out.push(len as u8),
        len @ 192..8384 => out.extend((0xc000 + len as u16 - 192).to_be_bytes()),
        len => out.extend([255].into_iter().chain((len as u32).to_be_bytes())),
    }
    parts.iter().for_each(|part| out.extend(*part));
    out
}

fn take_bytes<'a>(input: &mut &'a [u8], count: usize) -> PgResult<&'a [u8]> {
    input.split_off(..count).ok_or_else(corrupt_data_error)
}

fn take_number(input: &mut &[u8], bytes: usize) -> PgResult<usize> {
    Ok(take_bytes(input, bytes)?.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

/// Reads the next packet, in either the old or the new format, and returns its tag and body.
fn take_packet(input: &mut &[u8]) -> PgResult<(u8, Vec<u8>)> {
    let header = take_bytes(input, 1)?[0];
    if header < 0x80 {
        return Err(corrupt_data_error());
    }
    if header < 0xc0 {
        let len = if header & 3 == 3 { input.len() } else { take_number(input, 1 << (header & 3))? };
        return Ok(((header >> 2) & 0x0f, take_bytes(input, len)?.to_vec()));
    }
    let mut body = Vec::new();
    loop {
        let (len, is_last) = match take_number(input, 1)? {
            len @ ..192 => (len, true),
            high @ 192..224 => (((high - 192) << 8) + take_number(input, 1)? + 192, true),
            255 => (take_number(input, 4)?, true),
            power => (1 << (power & 0x1f), false),
        };
        body.extend(take_bytes(input, len)?);
        if is_last {
            return Ok((header & 0x3f, body));
        }
    }
}

/// Encrypts or decrypts `input` in cipher feedback (CFB) mode. An empty `iv` means all zeros.
fn apply_cfb(cipher: &dyn Cipher, iv: &[u8], input: &[u8], encrypts: bool) -> Vec<u8> {
    let size = cipher.block_bytes();
    let (mut out, mut register) = (input.to_vec(), vec![0; size]);
    xor(&mut register, iv);
    for (block, before) in out.chunks_mut(size).zip(input.chunks(size)) {
        cipher.encrypt(&mut register);
        xor(block, &register);
        register[..before.len()].copy_from_slice(if encrypts { block } else { before });
    }
    out
}

fn decode_s2k_count(coded: u8) -> usize {
    (16 + usize::from(coded & 15)) << ((coded >> 4) + 6)
}

/// Reads a string-to-key (S2K) specifier and uses it to derive a key from `password`.
fn derive_key(input: &mut &[u8], password: &str, key_bytes: usize) -> PgResult<Vec<u8>> {
    let &[mode @ (0 | 1 | 3), digest] = take_bytes(input, 2)? else { return Err(corrupt_data_error()) };
    let digest = DIGESTS.iter().find(|known| known.0 == digest);
    let hash = hash_by_name(digest.ok_or_else(|| pgcrypto_error("Unsupported digest algorithm"))?.1)?;
    let mut hashed = [take_bytes(input, if mode == 0 { 0 } else { 8 })?, password.as_bytes()].concat();
    if mode == 3 {
        let count = decode_s2k_count(take_bytes(input, 1)?[0]).max(hashed.len());
        hashed = hashed.repeat(count.div_ceil(hashed.len()));
        hashed.truncate(count);
    }
    let mut key = hash(&hashed, None);
    while key.len() < key_bytes {
        hashed.insert(0, 0);
        key.extend(hash(&hashed, None));
    }
    key.truncate(key_bytes);
    Ok(key)
}

/// Starts a password-encrypted message. Returns its session key packet and the cipher for its data.
fn start_password_message(password: &str, options: &Options) -> PgResult<(Vec<u8>, Box<dyn Cipher>)> {
    let outer = options.s2k_cipher.filter(|_| options.uses_session_key).unwrap_or(options.cipher);
    let mut body = vec![4, outer.id, options.s2k_mode, options.s2k_digest];
    if options.s2k_mode != 0 {
        body.extend(random_bytes::<8>()?);
    }
    if options.s2k_mode == 3 {
        body.push(
            (0..u8::MAX).find(|coded| decode_s2k_count(*coded) >= options.s2k_count).unwrap_or(u8::MAX),
        );
    }
    let mut cipher = (outer.new_cipher)(&derive_key(&mut &body[2..], password, outer.key_bytes)?);
    if options.uses_session_key {
        let key = &random_bytes::<32>()?[..options.cipher.key_bytes];
        body.extend(apply_cfb(&*cipher, &[], &[&[options.cipher.id], key].concat(), true));
        cipher = (options.cipher.new_cipher)(key);
    }
    Ok((encode_packet(SYMMETRIC_SESSION_KEY_TAG, &[&body]), cipher))
}

/// Starts a message encrypted to a public key. Returns its session key packet and the cipher for its data.
fn start_public_key_message(key: &[u8], options: &Options) -> PgResult<(Vec<u8>, Box<dyn Cipher>)> {
    let session_key = &random_bytes::<32>()?[..options.cipher.key_bytes];
    let body = PgpKey::parse(key)?.encrypt_session_key(options.cipher, session_key)?;
    Ok((encode_packet(PUBLIC_SESSION_KEY_TAG, &[&body]), (options.cipher.new_cipher)(session_key)))
}

/// Returns the cipher for a message's data, given the body of its session key packet and the password.
fn cipher_from_session_key_packet(
    mut body: &[u8],
    password: &str,
    found: &mut Options,
) -> PgResult<Box<dyn Cipher>> {
    let &[4, number] = take_bytes(&mut body, 2)? else { return Err(corrupt_data_error()) };
    let (outer, specifier) = (CipherAlgorithm::by_id(number)?, body);
    let cipher = (outer.new_cipher)(&derive_key(&mut body, password, outer.key_bytes)?);
    (found.cipher, found.s2k_mode, found.s2k_digest) = (outer, specifier[0], specifier[1]);
    found.s2k_count = if found.s2k_mode == 3 { decode_s2k_count(specifier[10]) } else { 0 };
    let session = apply_cfb(&*cipher, &[], body, false);
    let Some((number, key)) = session.split_first() else { return Ok(cipher) };
    let inner = CipherAlgorithm::by_id(*number).ok().filter(|inner| inner.key_bytes == key.len());
    (found.cipher, found.uses_session_key) = (inner.ok_or_else(corrupt_data_error)?, true);
    Ok((found.cipher.new_cipher)(key))
}

fn encrypt(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let options = parse_options(args.get(2))?;
    let text_format = if options.is_unicode_mode { b'u' } else { b't' };
    let (format, data) = match arg::<&Datum>(args, 0)? {
        Datum::Text(text) if options.convert_crlf => (text_format, &Datum::text(text.replace('\n', "\r\n"))),
        text @ Datum::Text(_) => (text_format, text),
        bytes => (b'b', bytes),
    };
    let now_s = (ctx.env.clock_timestamp_us() / 1_000_000 + POSTGRES_EPOCH_UNIX_S) as u32;
    let literal =
        encode_packet(LITERAL_DATA_TAG, &[&[format, 0], &now_s.to_be_bytes(), text_or_bytea_bytes(data)?]);
    let content = match (options.compression, options.compression_level) {
        (0, _) | (_, 0) => literal,
        (1, level) => encode_packet(COMPRESSED_DATA_TAG, &[&[1], &deflate::compress_to_vec(&literal, level)]),
        (_, level) => {
            encode_packet(COMPRESSED_DATA_TAG, &[&[2], &deflate::compress_to_vec_zlib(&literal, level)])
        }
    };
    let (session, cipher) = match arg::<&Datum>(args, 1)? {
        Datum::Text(password) => start_password_message(password, &options)?,
        key => start_public_key_message(key.as_bytes()?, &options)?,
    };
    let random = &random_bytes::<16>()?[..cipher.block_bytes()];
    let prefix = [random, &random[random.len() - 2..]].concat();
    let data = if options.disables_mdc {
        let prefix = apply_cfb(&*cipher, &[], &prefix, true);
        encode_packet(UNPROTECTED_DATA_TAG, &[&prefix, &apply_cfb(&*cipher, &prefix[2..], &content, true)])
    } else {
        let mut plain = [&prefix[..], &content, &MDC_HEADER].concat();
        plain.extend(Sha1::digest(&plain));
        encode_packet(PROTECTED_DATA_TAG, &[&[1], &apply_cfb(&*cipher, &[], &plain, true)])
    };
    [session, data].concat().into_datum()
}

/// Reads the next packet, skipping marker packets.
fn take_packet_skipping_markers(message: &mut &[u8]) -> PgResult<(u8, Vec<u8>)> {
    loop {
        let packet = take_packet(message)?;
        if packet.0 != MARKER_TAG {
            return Ok(packet);
        }
    }
}

/// Decrypts a data packet and returns the packets inside it. Integrity-protected data is only returned after its check
/// has passed.
fn decrypt_packet(cipher: &dyn Cipher, (tag, body): (u8, Vec<u8>)) -> PgResult<Vec<u8>> {
    let prefix_bytes = cipher.block_bytes() + 2;
    match (tag, &body[..]) {
        (PROTECTED_DATA_TAG, [1, body @ ..]) => {
            let plain = apply_cfb(cipher, &[], body, false);
            let (checked, check) = plain.split_last_chunk::<20>().ok_or_else(corrupt_data_error)?;
            if Sha1::digest(checked).iter().zip(check).fold(0, |differs, (a, b)| differs | (a ^ b)) != 0 {
                return Err(corrupt_data_error());
            }
            let content = checked.strip_suffix(&MDC_HEADER).and_then(|content| content.get(prefix_bytes..));
            content.map(Vec::from).ok_or_else(corrupt_data_error)
        }
        (UNPROTECTED_DATA_TAG, mut body) => {
            let prefix = take_bytes(&mut body, prefix_bytes)?;
            let (random, content) =
                (apply_cfb(cipher, &[], prefix, false), apply_cfb(cipher, &prefix[2..], body, false));
            if random.ends_with(&random[prefix_bytes - 4..prefix_bytes - 2]) {
                Ok(content)
            } else {
                Err(corrupt_data_error())
            }
        }
        _ => Err(corrupt_data_error()),
    }
}

/// Decrypts the message in the arguments. Returns the call's options, the format byte of the message's data, and the
/// data itself.
fn decrypt(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<(Options, u8, Vec<u8>)> {
    let (mut message, secret): (&[u8], &Datum) = (arg(args, 0)?, arg(args, 1)?);
    let options = parse_options(args.get(if matches!(secret, Datum::Text(_)) { 2 } else { 3 }))?;
    let mut found = Options::parse("")?;
    let cipher = match (take_packet_skipping_markers(&mut message)?, secret) {
        ((SYMMETRIC_SESSION_KEY_TAG, session), Datum::Text(password)) => {
            cipher_from_session_key_packet(&session, password, &mut found)?
        }
        ((PUBLIC_SESSION_KEY_TAG, session), Datum::Bytea(key)) => {
            let password = args.get(2).map(Datum::as_str).transpose()?;
            let (algorithm, key) = PgpKey::parse(key)?.decrypt_session_key(&session, password)?;
            found.cipher = algorithm;
            (algorithm.new_cipher)(&key)
        }
        _ => return Err(corrupt_data_error()),
    };
    let data = take_packet(&mut message)
        .and_then(|data| message.is_empty().then_some(data).ok_or_else(corrupt_data_error))?;
    found.disables_mdc = data.0 == UNPROTECTED_DATA_TAG;
    let mut inner = take_packet(&mut &decrypt_packet(&*cipher, data)?[..])?;
    if inner.0 == COMPRESSED_DATA_TAG {
        found.compression = inner.1.first().copied().unwrap_or(0);
        inner = take_packet(&mut &decompress(&inner.1)?[..])?;
    }
    let (LITERAL_DATA_TAG, [format, name_bytes, rest @ ..]) = (inner.0, &inner.1[..]) else {
        return Err(corrupt_data_error());
    };
    found.is_unicode_mode = *format == b'u';
    options.mismatch_notices(&found).for_each(|text| {
        ctx.env.send_notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, text))
    });
    Ok((options, *format, rest.get(usize::from(*name_bytes) + 4..).ok_or_else(corrupt_data_error)?.to_vec()))
}

fn decrypt_bytes(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    decrypt(ctx, args)?.2.into_datum()
}

fn decompress(body: &[u8]) -> PgResult<Vec<u8>> {
    let inflated = match body {
        [0, data @ ..] => Ok(data.to_vec()),
        [1, data @ ..] => inflate::decompress_to_vec_with_limit(data, MAX_INFLATED_BYTES),
        [2, data @ ..] => inflate::decompress_to_vec_zlib_with_limit(data, MAX_INFLATED_BYTES),
        _ => return Err(pgcrypto_error("Unsupported compression algorithm")),
    };
    inflated.map_err(|_| corrupt_data_error())
}

fn decrypt_text(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (options, b't' | b'u', bytes) = decrypt(ctx, args)? else {
        return Err(pgcrypto_error("Not text data"));
    };
    let text = call_built_in(ctx, "pg_convert_from", &[bytes.into_datum()?, Datum::text("UTF8")])?;
    if options.convert_crlf { text.as_str()?.replace("\r\n", "\n").into_datum() } else { Ok(text) }
}

fn key_id(message: &[u8]) -> PgResult<String> {
    match take_packet_skipping_markers(&mut &*message)? {
        (SYMMETRIC_SESSION_KEY_TAG, _) => Ok("SYMKEY".into()),
        (PUBLIC_SESSION_KEY_TAG, body) => match take_number(&mut body.get(1..).unwrap_or_default(), 8)? {
            0 => Ok("ANYKEY".into()),
            id => Ok(format!("{id:016X}")),
        },
        _ => PgpKey::parse(message).map(|key| format!("{:016X}", u64::from_be_bytes(key.id))),
    }
}
