//! Input and output of `json` and `jsonb`.

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, validate_client_text};
use crate::json::parse::{EscapeMode, parse};
use crate::{Datum, Env, JsonbValue, json};
use redoubt_error::{PgError, PgResult};

/// I/O functions of `json`, which stores its input text unchanged after validating it.
pub(crate) static JSON_IO: TypeIo = TypeIo {
    input: |text, _, env| json_input(text).map_err(|error| with_stack_depth_hint(error, env)),
    output: |datum, _, out| {
        out.extend_from_slice(datum.as_str()?.as_bytes());
        Ok(())
    },
    recv: |bytes, _, _| json_input(validate_client_text(bytes)?),
    send: |datum, _, out| {
        out.extend_from_slice(datum.as_str()?.as_bytes());
        Ok(())
    },
};

/// Rewrites a nesting depth error to show the session's `max_stack_depth`, which the parser does not have access to.
fn with_stack_depth_hint(error: PgError, env: &dyn Env) -> PgError {
    match env.real_parameter("max_stack_depth") {
        Ok(limit_kb) if error.code() == redoubt_error::code::STATEMENT_TOO_COMPLEX => {
            json::parse::stack_depth_error_with_limit(limit_kb as i64)
        }
        _ => error,
    }
}

fn json_input(text: &str) -> PgResult<Datum> {
    parse(text, EscapeMode::ValidateOnly)?;
    Ok(Datum::text(text))
}

/// I/O functions of `jsonb`.
pub(crate) static JSONB_IO: TypeIo = TypeIo {
    input: |text, _, env| {
        JsonbValue::from_text(text).map(Datum::Jsonb).map_err(|error| with_stack_depth_hint(error, env))
    },
    output,
    recv,
    send: |datum, env, out| {
        out.push(BINARY_VERSION);
        output(datum, env, out)
    },
};

/// The version byte that starts the binary form of `jsonb`. The JSON text follows it.
const BINARY_VERSION: u8 = 1;

fn output(datum: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let Datum::Jsonb(value) = datum else { return Err(datum.type_mismatch_error("jsonb")) };
    json::text::write_jsonb(value.root(), out);
    Ok(())
}

fn recv(bytes: &[u8], _: i32, _: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let version = reader.u8()?;
    if version != BINARY_VERSION {
        return Err(PgError::new(
            redoubt_error::code::INVALID_BINARY_REPRESENTATION,
            format!("unsupported jsonb version number {version}"),
        ));
    }
    let text = validate_client_text(reader.take(reader.remaining())?)?;
    JsonbValue::from_text(text).map(Datum::Jsonb)
}
