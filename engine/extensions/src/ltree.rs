//! The `ltree` extension: paths of labels in a tree, and patterns that match them.
//!
//! `ltree`, `lquery` and `ltxtquery` are stored as text. Paths sort label by label, because a dot sorts before every
//! character allowed in a label, except the hyphen. A hyphen is therefore replaced by a slash in the value's sort key,
//! and the original text is stored after the key.

mod pattern;
mod search;

use crate::Extension;
use crate::calls::{decode_stored_text, invalid_parameter_error, scalar};
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use pattern::{Lquery, Scanner};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, CtypeRules, ExtensionType, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{Datum, Env, interrupts, io, types};
use redoubt_version::PostgresVersion;

pub(crate) const EXTENSION: Extension = Extension {
    name: "ltree",
    version: "1.2",
    comment: "paths of labels in a tree",
    trusted: true,
    define_objects,
};

const MAX_LEVELS: usize = 65535;
const BINARY_FORMAT_VERSION: u8 = 1;

static LTREE: ExtensionType = ExtensionType {
    name: "ltree",
    io: TypeIo {
        input: |text, _, env| Path::parse(text, env).into_datum(),
        output,
        recv: |bytes, _, env| recv(&LTREE, bytes, env),
        send,
    },
    subscript_handler: None,
    to_json: None,
};

static LQUERY: ExtensionType = ExtensionType {
    name: "lquery",
    io: TypeIo {
        input: |text, _, env| to_stored_datum(Lquery::parse(text, CtypeRules::for_database(env))?),
        output,
        recv: |bytes, _, env| recv(&LQUERY, bytes, env),
        send,
    },
    subscript_handler: None,
    to_json: None,
};

static LTXTQUERY: ExtensionType = ExtensionType {
    name: "ltxtquery",
    io: TypeIo {
        input: |text, _, env| {
            to_stored_datum(pattern::parse_text_query(text, CtypeRules::for_database(env))?)
        },
        output,
        recv: |bytes, _, env| recv(&LTXTQUERY, bytes, env),
        send,
    },
    subscript_handler: None,
    to_json: None,
};

/// The labels of an `ltree`.
struct Path<'a>(Vec<&'a str>);

fn define_objects(x: &mut ExtensionDefinition) {
    for code in [&LTREE, &LQUERY, &LTXTQUERY] {
        x.base_type(code);
    }
    x.define_equality_operators("ltree");
    x.define_btree_opclass("ltree_ops", "ltree", "ltree", COMPARISON_OPERATORS);
    if x.postgres_version >= PostgresVersion::V18 {
        x.define_hash_opclass("hash_ltree_ops", "ltree", "hash_ltree");
    }
    x.function(
        "subltree(ltree, int4, int4) ltree",
        scalar!(|path: Path, start: i32, end: i32| path.slice(start.into(), end.into())),
    );
    x.function(
        "subpath(ltree, int4, int4) ltree",
        scalar!(|path: Path, start: i32, len: i32| path.subpath(start.into(), len.into())),
    );
    x.function(
        "subpath(ltree, int4) ltree",
        scalar!(|path: Path, start: i32| path.subpath(start.into(), MAX_LEVELS as i64)),
    );
    x.function("index(ltree, ltree) int4", scalar!(|path: Path, part: Path| path.find_subpath(&part, 0)));
    x.function(
        "index(ltree, ltree, int4) int4",
        scalar!(|path: Path, part: Path, from: i32| path.find_subpath(&part, from)),
    );
    x.function("nlevel(ltree) int4", scalar!(|path: Path| path.0.len() as i32));
    x.function("ltree2text(ltree) text", scalar!(|path: &Datum| value_text(path)));
    x.function("text2ltree(text) ltree", scalar!(ctx, |text: &str| Path::parse(text, ctx.env)));
    x.function(
        "lca(ltree[]) ltree",
        scalar!(|paths: &Datum| common_ancestor(search::elements_or_scalar(paths)?)),
    );
    for count in 2..=8 {
        x.function(&format!("lca({}) ltree", vec!["ltree"; count].join(", ")), |_, args| {
            common_ancestor(args)
        });
    }
    x.function("ltree_addltree(ltree, ltree) ltree", scalar!(|a: Path, b: Path| a.concat(b)))
        .define_operator("||");
    x.function(
        "ltree_addtext(ltree, text) ltree",
        scalar!(ctx, |a: Path, b: &str| a.concat(Path::parse(b, ctx.env)?)),
    )
    .define_operator("||");
    x.function(
        "ltree_textadd(text, ltree) ltree",
        scalar!(ctx, |a: &str, b: Path| Path::parse(a, ctx.env)?.concat(b)),
    )
    .define_operator("||");
    search::define_objects(x);
}

impl<'a> Path<'a> {
    fn parse(text: &'a str, env: &dyn Env) -> PgResult<Self> {
        if text.is_empty() {
            return Ok(Path(Vec::new()));
        }
        check_level_count("ltree labels", text.split('.').count())?;
        Scanner::new("ltree", text, CtypeRules::for_database(env))
            .parse_dot_separated(Scanner::parse_label)
            .map(Path)
    }

    fn concat(mut self, other: Self) -> PgResult<Self> {
        self.0.extend(other.0);
        check_level_count("ltree levels", self.0.len()).map(|()| self)
    }

    fn slice(&self, start: i64, end: i64) -> PgResult<Self> {
        let count = self.0.len() as i64;
        if !(0..count).contains(&start) || end < start {
            return Err(invalid_parameter_error("invalid positions"));
        }
        Ok(Path(self.0[start as usize..end.min(count) as usize].to_vec()))
    }

    /// Implements `subpath`. Negative numbers count from the end. As in PostgreSQL, the path's length is added to a
    /// negative `start` a second time if it is still negative.
    fn subpath(&self, start: i64, len: i64) -> PgResult<Self> {
        let count = self.0.len() as i64;
        let from_end = |at: i64| if at < 0 { count + at } else { at };
        let start = from_end(from_end(start));
        self.slice(start, if len < 0 { count + len } else { start + len })
    }

    fn find_subpath(&self, part: &Path, from: i32) -> PgResult<i32> {
        let count = self.0.len() as i32;
        for at in (if from < 0 { (count + from).max(0) } else { from })..count {
            interrupts::check()?;
            if !part.0.is_empty() && self.0[at as usize..].starts_with(&part.0) {
                return Ok(at);
            }
        }
        Ok(-1)
    }
}

impl<'a> FromDatum<'a> for Path<'a> {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        Ok(Path(value_text(datum)?.split_terminator('.').collect()))
    }
}

impl IntoDatum for Path<'_> {
    fn into_datum(self) -> PgResult<Datum> {
        to_stored_datum(self.0.join("."))
    }
}

/// Returns the longest path that is a proper ancestor of all `paths`.
fn common_ancestor(paths: &[Datum]) -> PgResult<Datum> {
    let mut common: Option<Vec<&str>> = None;
    for path in paths {
        let path = Path::from_datum(path)?;
        let Some((_, parent)) = path.0.split_last() else { return Ok(Datum::Null) };
        let common = common.get_or_insert_with(|| parent.to_vec());
        common.truncate(common.iter().zip(parent).take_while(|(a, b)| a == b).count());
    }
    common.map(Path).into_datum()
}

fn check_level_count(what: &str, count: usize) -> PgResult<()> {
    if count > MAX_LEVELS {
        let message = format!("number of {what} ({count}) exceeds the maximum allowed ({MAX_LEVELS})");
        return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

fn to_stored_datum(value: impl ToString) -> PgResult<Datum> {
    let text = value.to_string();
    Datum::from_extension_bytes(&sort_key(&text), if text.contains('-') { text.as_bytes() } else { &[] })
}

fn sort_key(text: &str) -> Vec<u8> {
    text.replace('-', "/").into()
}

fn value_text(value: &Datum) -> PgResult<&str> {
    let (key, text) = value.as_extension()?;
    decode_stored_text(if text.is_empty() { key } else { text })
}

fn output(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    value_text(value).map(|text| out.extend(text.as_bytes()))
}

fn recv(of: &ExtensionType, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let version = reader.u8()?;
    if version != BINARY_FORMAT_VERSION {
        let message = format!("unsupported {} version number {version}", of.name);
        return Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, message));
    }
    (of.io.input)(io::recv(types::TEXT, -1, reader.rest(), env)?.as_str()?, -1, env)
}

fn send(value: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.push(BINARY_FORMAT_VERSION);
    io::send(&Datum::text(value_text(value)?), types::TEXT, env, out)
}
