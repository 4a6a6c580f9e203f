//! The type `pg_snapshot` and its older name `txid_snapshot`, which describe the transactions visible to a snapshot
//! (PostgreSQL's src/backend/utils/adt/xid8funcs.c). The datum is the text form, `xmin:xmax:xip,xip,...`.

use crate::args::arg;
use crate::io::TypeIo;
use crate::{CallContext, Datum, Oid, Rows, ScalarFn, SrfFn, types};
use redoubt_error::{PgError, PgResult, code};
use std::fmt::Write;

/// I/O functions of `pg_snapshot` and `txid_snapshot`.
pub(crate) static SNAPSHOT_IO: TypeIo = TypeIo {
    input: |text, _, _| match SnapshotValue::parse(text) {
        Some(value) => Ok(Datum::text(value.to_text())),
        None => {
            let message = format!("invalid input syntax for type pg_snapshot: \"{text}\"");
            Err(PgError::new(code::INVALID_TEXT_REPRESENTATION, message))
        }
    },
    output: |datum, _, out| {
        out.extend_from_slice(datum.as_str()?.as_bytes());
        Ok(())
    },
    recv: |bytes, _, _| match SnapshotValue::from_binary(bytes) {
        Some(value) => Ok(Datum::text(value.to_text())),
        None => Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, "invalid external pg_snapshot data")),
    },
    send: |datum, _, out| {
        let value = snapshot_from_datum(datum)?;
        out.extend_from_slice(&(value.in_progress_xids.len() as u32).to_be_bytes());
        for number in [value.xmin, value.xmax].iter().chain(&value.in_progress_xids) {
            out.extend_from_slice(&number.to_be_bytes());
        }
        Ok(())
    },
};

pub(crate) const BUILTINS: &[(&str, ScalarFn)] =
    &[("pg_snapshot_xmin", xmin), ("pg_snapshot_xmax", xmax), ("pg_visible_in_snapshot", is_visible)];

pub(crate) const SET_RETURNING: &[(&str, SrfFn)] = &[("pg_snapshot_xip", snapshot_xip)];

/// A parsed `pg_snapshot`: which transactions had finished when a snapshot was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotValue {
    /// All transactions with a lower ID had finished when the snapshot was taken.
    pub xmin: u64,
    /// Transactions with this ID or a higher one had not started when the snapshot was taken.
    pub xmax: u64,
    /// The IDs between `xmin` and `xmax` of transactions that were still in progress, sorted and without duplicates.
    pub in_progress_xids: Vec<u64>,
}

impl SnapshotValue {
    /// Validates the fields and removes duplicate IDs. Returns `None` if they are invalid.
    fn try_new(xmin: u64, xmax: u64, mut in_progress_xids: Vec<u64>) -> Option<Self> {
        let in_order =
            in_progress_xids.is_sorted() && in_progress_xids.iter().all(|xid| (xmin..xmax).contains(xid));
        in_progress_xids.dedup();
        // In PostgreSQL no ID has a low half of zero. Here such an ID is rejected only if it is zero or larger than any
        // counter can reach.
        let is_id = |xid: u64| xid != 0 && (xid as u32 != 0 || i64::try_from(xid).is_ok());
        (is_id(xmin) && is_id(xmax) && xmax >= xmin && in_order).then_some(SnapshotValue {
            xmin,
            xmax,
            in_progress_xids,
        })
    }

    /// Reads `xmin:xmax:xip,xip,...`.
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ':');
        let mut number = || parts.next()?.parse().ok();
        let (xmin, xmax) = (number()?, number()?);
        let list = parts.next()?;
        // A comma may end the list.
        let list = list.strip_suffix(',').unwrap_or(list);
        let in_progress = if list.is_empty() {
            Some(Vec::new())
        } else {
            list.split(',').map(|xid| xid.parse().ok()).collect()
        };
        Self::try_new(xmin, xmax, in_progress?)
    }

    fn from_binary(bytes: &[u8]) -> Option<Self> {
        let (count, rest) = bytes.split_first_chunk::<4>()?;
        let (numbers, []) = rest.as_chunks::<8>() else { return None };
        let mut numbers = numbers.iter().map(|number| u64::from_be_bytes(*number));
        let (xmin, xmax) = (numbers.next()?, numbers.next()?);
        let in_progress: Vec<u64> = numbers.collect();
        (in_progress.len() == u32::from_be_bytes(*count) as usize).then_some(())?;
        Self::try_new(xmin, xmax, in_progress)
    }

    /// Returns the text form, which is also the stored form.
    pub fn to_text(&self) -> String {
        let mut out = format!("{}:{}:", self.xmin, self.xmax);
        for (at, xid) in self.in_progress_xids.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(out, "{comma}{xid}").expect("a String takes all writes");
        }
        out
    }
}

fn snapshot_from_datum(datum: &Datum) -> PgResult<SnapshotValue> {
    let text = datum.as_str()?;
    SnapshotValue::parse(text).ok_or_else(|| PgError::data_corrupted(format!("damaged pg_snapshot: {text}")))
}

/// Converts a transaction ID to the function's result type: `bigint` for the `txid` functions, and otherwise `xid8`.
fn xid_datum(result_type: Oid, xid: u64) -> Datum {
    if result_type == types::INT8 { Datum::Int8(xid as i64) } else { Datum::Xid8(xid) }
}

fn xmin(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(xid_datum(context.result_type, snapshot_from_datum(arg(args, 0)?)?.xmin))
}

fn xmax(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(xid_datum(context.result_type, snapshot_from_datum(arg(args, 0)?)?.xmax))
}

fn snapshot_xip(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let result_type = context.result_type;
    let value = snapshot_from_datum(arg(args, 0)?)?;
    Ok(Box::new(value.in_progress_xids.into_iter().map(move |xid| Ok(xid_datum(result_type, xid)))))
}

fn is_visible(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let xid = match arg::<&Datum>(args, 0)? {
        Datum::Int8(xid) => *xid as u64,
        Datum::Xid8(xid) => *xid,
        other => return Err(other.type_mismatch_error("xid8")),
    };
    let value = snapshot_from_datum(arg(args, 1)?)?;
    let visible = xid < value.xmin || xid < value.xmax && value.in_progress_xids.binary_search(&xid).is_err();
    Ok(Datum::Bool(visible))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_text_is_parsed_as_in_postgresql() {
        let check = |text: &str, expect: Option<&str>| {
            assert_eq!(SnapshotValue::parse(text).map(|value| value.to_text()).as_deref(), expect, "{text}");
        };
        check("12:13:", Some("12:13:"));
        check("12:18:14,16", Some("12:18:14,16"));
        check("12:16:14,14", Some("12:16:14"));
        check("31:12:", None);
        check("0:1:", None);
        check("12:13:0", None);
        check("12:16:14,13", None);
        check("12:16", None);
    }

    #[test]
    fn binary_form_round_trips() {
        let env = crate::PlainEnv::default();
        let value = Datum::text("12:18:14,16");
        let mut bytes = Vec::new();
        (SNAPSHOT_IO.send)(&value, &env, &mut bytes).unwrap();
        assert_eq!((SNAPSHOT_IO.recv)(&bytes, -1, &env).unwrap().as_str().unwrap(), "12:18:14,16");
        assert!((SNAPSHOT_IO.recv)(&bytes[..bytes.len() - 1], -1, &env).is_err());
        bytes[3] = 3;
        assert!((SNAPSHOT_IO.recv)(&bytes, -1, &env).is_err());
    }
}
