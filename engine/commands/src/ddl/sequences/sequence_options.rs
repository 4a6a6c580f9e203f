//! Computes a sequence's parameters from the options of CREATE and ALTER SEQUENCE (`init_params` in PostgreSQL's
//! src/backend/commands/sequence.c).

use redoubt_access::SequenceRow;
use redoubt_catalog::rows::PgSequence;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{ObjectName, SequenceOption, SequenceOptionKind as Kind, TypeName};

/// A sequence's definition after the options are applied.
#[derive(Clone, Debug)]
pub(crate) struct SequenceDefinition {
    pub parameters: PgSequence,
    /// The sequence's data row, if it must be rewritten.
    pub row: Option<SequenceRow>,
    /// The column in the OWNED BY clause.
    pub owned_by: Option<ObjectName>,
}

/// The options as given in the statement. Each may appear at most once.
#[derive(Default)]
struct RawSequenceOptions<'a> {
    type_oid: Option<Oid>,
    increment: Option<&'a str>,
    cycle: Option<bool>,
    max_value: Option<Option<&'a str>>,
    min_value: Option<Option<&'a str>>,
    start: Option<&'a str>,
    restart: Option<Option<&'a str>>,
    cache: Option<&'a str>,
    owned_by: Option<&'a ObjectName>,
}

/// Computes a sequence's definition from the options. `old` holds the parameters and row of an existing sequence.
/// Without it, a new sequence is defined, whose default type is `type_oid`.
///
/// # Errors
/// `42601` for a repeated option, `22023` for inconsistent values, or an error from resolving the type.
pub(crate) fn apply_sequence_options(
    options: &[SequenceOption],
    old: Option<(&PgSequence, SequenceRow)>,
    type_oid: Oid,
    for_identity: bool,
    mut resolve: impl FnMut(&TypeName) -> PgResult<Oid>,
) -> PgResult<SequenceDefinition> {
    let mut raw = collect_options(options, &mut resolve)?;
    let is_new = old.is_none();
    if is_new {
        raw.type_oid.get_or_insert(type_oid);
    }
    let (mut of, mut row) = match old {
        Some((parameters, row)) => (parameters.clone(), row),
        None => (default_parameters(), SequenceRow::starting_at(1)),
    };
    let (reset_min, reset_max) = match raw.type_oid {
        Some(type_oid) => set_sequence_type(&mut of, type_oid, is_new, for_identity)?,
        None => (false, false),
    };
    let (type_min, type_max) = type_bounds(of.seqtypid).expect("a sequence's type is an integer's");
    if let Some(text) = raw.increment {
        of.seqincrement = parse_bigint(text)?;
        if of.seqincrement == 0 {
            return Err(invalid_parameter_error("INCREMENT must not be zero".into()));
        }
        row.log_cnt = 0;
    }
    if let Some(cycle) = raw.cycle {
        of.seqcycle = cycle;
        row.log_cnt = 0;
    }
    let ascending = of.seqincrement > 0;
    match raw.max_value {
        Some(Some(text)) => of.seqmax = parse_bigint(text)?,
        None if !is_new && !reset_max => {}
        _ => of.seqmax = if ascending || reset_max { type_max } else { -1 },
    }
    match raw.min_value {
        Some(Some(text)) => of.seqmin = parse_bigint(text)?,
        None if !is_new && !reset_min => {}
        _ => of.seqmin = if !ascending || reset_min { type_min } else { 1 },
    }
    if raw.max_value.is_some() || raw.min_value.is_some() || reset_max || reset_min {
        row.log_cnt = 0;
    }
    check_bounds(&of, type_min, type_max)?;
    match raw.start {
        Some(text) => of.seqstart = parse_bigint(text)?,
        None if is_new => of.seqstart = if ascending { of.seqmin } else { of.seqmax },
        None => {}
    }
    check_within_bounds("START", of.seqstart, &of)?;
    match raw.restart {
        Some(text) => row = SequenceRow::starting_at(text.map_or(Ok(of.seqstart), parse_bigint)?),
        None if is_new => row = SequenceRow::starting_at(of.seqstart),
        None => {}
    }
    check_within_bounds("RESTART", row.last_value, &of)?;
    if let Some(text) = raw.cache {
        of.seqcache = parse_bigint(text)?;
        if of.seqcache <= 0 {
            return Err(invalid_parameter_error(format!(
                "CACHE ({}) must be greater than zero",
                of.seqcache
            )));
        }
        row.log_cnt = 0;
    }
    let only_owner = options.iter().all(|option| matches!(option.kind, Kind::OwnedBy(_)));
    let row = (is_new || !only_owner).then_some(row);
    Ok(SequenceDefinition { parameters: of, row, owned_by: raw.owned_by.cloned() })
}

/// Sets a sequence's data type. Returns two flags: whether its minimum must be reset, and whether its maximum must be.
/// In an existing sequence, a limit that equals the old type's limit is reset to the new type's limit.
fn set_sequence_type(
    of: &mut PgSequence,
    type_oid: Oid,
    is_new: bool,
    for_identity: bool,
) -> PgResult<(bool, bool)> {
    let Some(bounds) = type_bounds(type_oid) else {
        return Err(invalid_parameter_error(if for_identity {
            "identity column type must be smallint, integer, or bigint".into()
        } else {
            "sequence type must be smallint, integer, or bigint".into()
        }));
    };
    let (old_min, old_max) = type_bounds(of.seqtypid).unwrap_or(bounds);
    of.seqtypid = type_oid;
    Ok((!is_new && of.seqmin == old_min, !is_new && of.seqmax == old_max))
}

fn default_parameters() -> PgSequence {
    PgSequence {
        seqrelid: 0,
        seqtypid: types::INT8,
        seqstart: 1,
        seqincrement: 1,
        seqmax: i64::MAX,
        seqmin: 1,
        seqcache: 1,
        seqcycle: false,
    }
}

fn collect_options<'a>(
    options: &'a [SequenceOption],
    resolve: &mut dyn FnMut(&TypeName) -> PgResult<Oid>,
) -> PgResult<RawSequenceOptions<'a>> {
    let mut said = RawSequenceOptions::default();
    for option in options {
        let fresh = match &option.kind {
            Kind::As(name) => said.type_oid.replace(resolve(name)?).is_none(),
            Kind::Cache(text) => said.cache.replace(text).is_none(),
            Kind::Cycle(cycle) => said.cycle.replace(*cycle).is_none(),
            Kind::Increment(text) => said.increment.replace(text).is_none(),
            Kind::MaxValue(text) => said.max_value.replace(text.as_deref()).is_none(),
            Kind::MinValue(text) => said.min_value.replace(text.as_deref()).is_none(),
            Kind::OwnedBy(name) => said.owned_by.replace(name).is_none(),
            Kind::Start(text) => said.start.replace(text).is_none(),
            Kind::Restart(text) => said.restart.replace(text.as_deref()).is_none(),
            Kind::SequenceName(_) => {
                let message = "invalid sequence option SEQUENCE NAME";
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
            }
        };
        if !fresh {
            let message = "conflicting or redundant options";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
        }
    }
    Ok(said)
}

fn check_bounds(of: &PgSequence, type_min: i64, type_max: i64) -> PgResult<()> {
    let type_name = match of.seqtypid {
        types::INT2 => "smallint",
        types::INT4 => "integer",
        _ => "bigint",
    };
    for (word, value) in [("MAXVALUE", of.seqmax), ("MINVALUE", of.seqmin)] {
        if !(type_min..=type_max).contains(&value) {
            let message = format!("{word} ({value}) is out of range for sequence data type {type_name}");
            return Err(invalid_parameter_error(message));
        }
    }
    if of.seqmin >= of.seqmax {
        let (min, max) = (of.seqmin, of.seqmax);
        return Err(invalid_parameter_error(format!("MINVALUE ({min}) must be less than MAXVALUE ({max})")));
    }
    Ok(())
}

fn check_within_bounds(word: &str, value: i64, of: &PgSequence) -> PgResult<()> {
    if value < of.seqmin {
        return Err(invalid_parameter_error(format!(
            "{word} value ({value}) cannot be less than MINVALUE ({})",
            of.seqmin
        )));
    }
    if value > of.seqmax {
        return Err(invalid_parameter_error(format!(
            "{word} value ({value}) cannot be greater than MAXVALUE ({})",
            of.seqmax
        )));
    }
    Ok(())
}

fn type_bounds(type_oid: Oid) -> Option<(i64, i64)> {
    match type_oid {
        types::INT2 => Some((i64::from(i16::MIN), i64::from(i16::MAX))),
        types::INT4 => Some((i64::from(i32::MIN), i64::from(i32::MAX))),
        types::INT8 => Some((i64::MIN, i64::MAX)),
        _ => None,
    }
}

fn parse_bigint(text: &str) -> PgResult<i64> {
    let plain = text.strip_prefix('+').unwrap_or(text);
    plain.parse().map_err(|_| {
        let digits = plain.strip_prefix('-').unwrap_or(plain);
        if digits.bytes().all(|byte| byte.is_ascii_digit()) {
            let message = format!("value \"{plain}\" is out of range for type bigint");
            return PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, message);
        }
        let message = format!("invalid input syntax for type bigint: \"{plain}\"");
        PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
    })
}

fn invalid_parameter_error(message: String) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}
