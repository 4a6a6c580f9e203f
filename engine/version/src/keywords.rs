//! The keywords of the cluster's version, as `pg_get_keywords()` lists them.

use crate::PostgresVersion;
use std::sync::LazyLock;

/// The contexts in which a keyword may be used as a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeywordCategory {
    /// Usable as any name.
    Unreserved,
    /// Usable as a column or table name, not as a function or type name.
    ColumnName,
    /// Usable as a function or type name, not as a column name.
    TypeOrFunction,
    /// Not usable as a name, except after AS.
    Reserved,
}

/// An entry in the table of SQL keywords.
#[derive(Clone, Copy)]
struct KeywordEntry {
    word: &'static str,
    category: KeywordCategory,
    /// Whether the keyword can be a column label without AS.
    can_be_bare_label: bool,
}

/// The category of a word (lower case), if it is a keyword.
pub fn category(word: &str) -> Option<KeywordCategory> {
    lookup(word).map(|e| e.category)
}

/// Whether a lower-case word may be a column label without AS. This is true for all words that are not keywords.
pub fn is_bare_label(word: &str) -> bool {
    lookup(word).is_none_or(|e| e.can_be_bare_label)
}

/// Whether an identifier must be quoted when it is printed because it is a keyword.
pub fn needs_quoting(word: &str) -> bool {
    category(word).is_some_and(|c| c != KeywordCategory::Unreserved)
}

/// Every keyword with its category and whether it may be a column label without AS, in order.
pub fn all_keywords() -> impl Iterator<Item = (&'static str, KeywordCategory, bool)> {
    keyword_table(PostgresVersion::current())
        .iter()
        .map(|entry| (entry.word, entry.category, entry.can_be_bare_label))
}

fn lookup(word: &str) -> Option<&'static KeywordEntry> {
    let table = keyword_table(PostgresVersion::current());
    table.binary_search_by(|e| e.word.cmp(word)).ok().map(|i| &table[i])
}

fn keyword_table(version: PostgresVersion) -> &'static [KeywordEntry] {
    static KEYWORDS_18: LazyLock<Vec<KeywordEntry>> = LazyLock::new(|| {
        let kept = KEYWORDS.iter().filter(|entry| entry.word != "recheck");
        let mut all: Vec<KeywordEntry> = kept.chain(ADDED_BY_18).copied().collect();
        all.sort_by_key(|entry| entry.word);
        all
    });
    match version {
        PostgresVersion::V15 => KEYWORDS,
        PostgresVersion::V18 => &KEYWORDS_18,
    }
}

const fn unreserved(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::Unreserved, can_be_bare_label }
}
const fn col_name(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::ColumnName, can_be_bare_label }
}
const fn type_or_func(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::TypeOrFunction, can_be_bare_label }
}
const fn reserved(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::Reserved, can_be_bare_label }
}

#[rustfmt::skip]
static ADDED_BY_18: &[KeywordEntry] = &[
    unreserved("absent", true), unreserved("conditional", true), unreserved("empty", true), unreserved("enforced", true), unreserved("error", true),
    unreserved("format", true), unreserved("indent", true), col_name("json", true), col_name("json_array", true), col_name("json_arrayagg", true),
    col_name("json_exists", true), col_name("json_object", true), col_name("json_objectagg", true), col_name("json_query", true),
    col_name("json_scalar", true), col_name("json_serialize", true), col_name("json_table", true), col_name("json_value", true),
    unreserved("keep", true), unreserved("keys", true), col_name("merge_action", true), unreserved("nested", true), unreserved("objects", true),
    unreserved("omit", true), unreserved("path", true), unreserved("period", true), unreserved("plan", true), unreserved("quotes", true),
    unreserved("scalar", true), unreserved("source", true), unreserved("string", true), reserved("system_user", true), unreserved("target", true),
    unreserved("unconditional", true), unreserved("virtual", true),
];

/// The keywords of PostgreSQL 15, sorted alphabetically.
#[rustfmt::skip]
static KEYWORDS: &[KeywordEntry] = &[
    unreserved("abort", true), unreserved("absolute", true), unreserved("access", true), unreserved("action", true), unreserved("add", true),
    unreserved("admin", true), unreserved("after", true), unreserved("aggregate", true), reserved("all", true), unreserved("also", true),
    unreserved("alter", true), unreserved("always", true), reserved("analyse", true), reserved("analyze", true), reserved("and", true),
    reserved("any", true), reserved("array", false), reserved("as", false), reserved("asc", true), unreserved("asensitive", true),
    unreserved("assertion", true), unreserved("assignment", true), reserved("asymmetric", true), unreserved("at", true), unreserved("atomic", true),
    unreserved("attach", true), unreserved("attribute", true), type_or_func("authorization", true), unreserved("backward", true), unreserved("before", true),
    unreserved("begin", true), col_name("between", true), col_name("bigint", true), type_or_func("binary", true), col_name("bit", true),
    col_name("boolean", true), reserved("both", true), unreserved("breadth", true), unreserved("by", true), unreserved("cache", true), unreserved("call", true),
    unreserved("called", true), unreserved("cascade", true), unreserved("cascaded", true), reserved("case", true), reserved("cast", true),
    unreserved("catalog", true), unreserved("chain", true), col_name("char", false), col_name("character", false), unreserved("characteristics", true),
    reserved("check", true), unreserved("checkpoint", true), unreserved("class", true), unreserved("close", true), unreserved("cluster", true),
    col_name("coalesce", true), reserved("collate", true), type_or_func("collation", true), reserved("column", true), unreserved("columns", true),
    unreserved("comment", true), unreserved("comments", true), unreserved("commit", true), unreserved("committed", true), unreserved("compression", true),
    type_or_func("concurrently", true), unreserved("configuration", true), unreserved("conflict", true), unreserved("connection", true),
    reserved("constraint", true), unreserved("constraints", true), unreserved("content", true), unreserved("continue", true),
    unreserved("conversion", true), unreserved("copy", true), unreserved("cost", true), reserved("create", false), type_or_func("cross", true),
    unreserved("csv", true), unreserved("cube", true), unreserved("current", true), reserved("current_catalog", true), reserved("current_date", true),
    reserved("current_role", true), type_or_func("current_schema", true), reserved("current_time", true), reserved("current_timestamp", true),
    reserved("current_user", true), unreserved("cursor", true), unreserved("cycle", true), unreserved("data", true), unreserved("database", true),
    unreserved("day", false), unreserved("deallocate", true), col_name("dec", true), col_name("decimal", true), unreserved("declare", true),
    reserved("default", true), unreserved("defaults", true), reserved("deferrable", true), unreserved("deferred", true), unreserved("definer", true),
    unreserved("delete", true), unreserved("delimiter", true), unreserved("delimiters", true), unreserved("depends", true), unreserved("depth", true),
    reserved("desc", true), unreserved("detach", true), unreserved("dictionary", true), unreserved("disable", true), unreserved("discard", true),
    reserved("distinct", true), reserved("do", true), unreserved("document", true), unreserved("domain", true), unreserved("double", true),
    unreserved("drop", true), unreserved("each", true), reserved("else", true), unreserved("enable", true), unreserved("encoding", true),
    unreserved("encrypted", true), reserved("end", true), unreserved("enum", true), unreserved("escape", true), unreserved("event", true),
    reserved("except", false), unreserved("exclude", true), unreserved("excluding", true), unreserved("exclusive", true), unreserved("execute", true),
    col_name("exists", true), unreserved("explain", true), unreserved("expression", true), unreserved("extension", true), unreserved("external", true),
    col_name("extract", true), reserved("false", true), unreserved("family", true), reserved("fetch", false), unreserved("filter", false),
    unreserved("finalize", true), unreserved("first", true), col_name("float", true), unreserved("following", true), reserved("for", false),
    unreserved("force", true), reserved("foreign", true), unreserved("forward", true), type_or_func("freeze", true), reserved("from", false),
    type_or_func("full", true), unreserved("function", true), unreserved("functions", true), unreserved("generated", true), unreserved("global", true),
    reserved("grant", false), unreserved("granted", true), col_name("greatest", true), reserved("group", false), col_name("grouping", true),
    unreserved("groups", true), unreserved("handler", true), reserved("having", false), unreserved("header", true), unreserved("hold", true),
    unreserved("hour", false), unreserved("identity", true), unreserved("if", true), type_or_func("ilike", true), unreserved("immediate", true),
    unreserved("immutable", true), unreserved("implicit", true), unreserved("import", true), reserved("in", true), unreserved("include", true),
    unreserved("including", true), unreserved("increment", true), unreserved("index", true), unreserved("indexes", true), unreserved("inherit", true),
    unreserved("inherits", true), reserved("initially", true), unreserved("inline", true), type_or_func("inner", true), col_name("inout", true),
    unreserved("input", true), unreserved("insensitive", true), unreserved("insert", true), unreserved("instead", true), col_name("int", true),
    col_name("integer", true), reserved("intersect", false), col_name("interval", true), reserved("into", false), unreserved("invoker", true),
    type_or_func("is", true), type_or_func("isnull", false), unreserved("isolation", true), type_or_func("join", true), unreserved("key", true),
    unreserved("label", true), unreserved("language", true), unreserved("large", true), unreserved("last", true), reserved("lateral", true),
    reserved("leading", true), unreserved("leakproof", true), col_name("least", true), type_or_func("left", true), unreserved("level", true),
    type_or_func("like", true), reserved("limit", false), unreserved("listen", true), unreserved("load", true), unreserved("local", true),
    reserved("localtime", true), reserved("localtimestamp", true), unreserved("location", true), unreserved("lock", true), unreserved("locked", true),
    unreserved("logged", true), unreserved("mapping", true), unreserved("match", true), unreserved("matched", true), unreserved("materialized", true),
    unreserved("maxvalue", true), unreserved("merge", true), unreserved("method", true), unreserved("minute", false), unreserved("minvalue", true),
    unreserved("mode", true), unreserved("month", false), unreserved("move", true), unreserved("name", true), unreserved("names", true),
    col_name("national", true), type_or_func("natural", true), col_name("nchar", true), unreserved("new", true), unreserved("next", true),
    unreserved("nfc", true), unreserved("nfd", true), unreserved("nfkc", true), unreserved("nfkd", true), unreserved("no", true), col_name("none", true),
    col_name("normalize", true), unreserved("normalized", true), reserved("not", true), unreserved("nothing", true), unreserved("notify", true),
    type_or_func("notnull", false), unreserved("nowait", true), reserved("null", true), col_name("nullif", true), unreserved("nulls", true),
    col_name("numeric", true), unreserved("object", true), unreserved("of", true), unreserved("off", true), reserved("offset", false), unreserved("oids", true),
    unreserved("old", true), reserved("on", false), reserved("only", true), unreserved("operator", true), unreserved("option", true),
    unreserved("options", true), reserved("or", true), reserved("order", false), unreserved("ordinality", true), unreserved("others", true),
    col_name("out", true), type_or_func("outer", true), unreserved("over", false), type_or_func("overlaps", false), col_name("overlay", true),
    unreserved("overriding", true), unreserved("owned", true), unreserved("owner", true), unreserved("parallel", true), unreserved("parameter", true),
    unreserved("parser", true), unreserved("partial", true), unreserved("partition", true), unreserved("passing", true), unreserved("password", true),
    reserved("placing", true), unreserved("plans", true), unreserved("policy", true), col_name("position", true), unreserved("preceding", true),
    col_name("precision", false), unreserved("prepare", true), unreserved("prepared", true), unreserved("preserve", true), reserved("primary", true),
    unreserved("prior", true), unreserved("privileges", true), unreserved("procedural", true), unreserved("procedure", true),
    unreserved("procedures", true), unreserved("program", true), unreserved("publication", true), unreserved("quote", true), unreserved("range", true),
    unreserved("read", true), col_name("real", true), unreserved("reassign", true), unreserved("recheck", true), unreserved("recursive", true),
    unreserved("ref", true), reserved("references", true), unreserved("referencing", true), unreserved("refresh", true), unreserved("reindex", true),
    unreserved("relative", true), unreserved("release", true), unreserved("rename", true), unreserved("repeatable", true), unreserved("replace", true),
    unreserved("replica", true), unreserved("reset", true), unreserved("restart", true), unreserved("restrict", true), unreserved("return", true),
    reserved("returning", false), unreserved("returns", true), unreserved("revoke", true), type_or_func("right", true), unreserved("role", true),
    unreserved("rollback", true), unreserved("rollup", true), unreserved("routine", true), unreserved("routines", true), col_name("row", true),
    unreserved("rows", true), unreserved("rule", true), unreserved("savepoint", true), unreserved("schema", true), unreserved("schemas", true),
    unreserved("scroll", true), unreserved("search", true), unreserved("second", false), unreserved("security", true), reserved("select", true),
    unreserved("sequence", true), unreserved("sequences", true), unreserved("serializable", true), unreserved("server", true), unreserved("session", true),
    reserved("session_user", true), unreserved("set", true), col_name("setof", true), unreserved("sets", true), unreserved("share", true),
    unreserved("show", true), type_or_func("similar", true), unreserved("simple", true), unreserved("skip", true), col_name("smallint", true),
    unreserved("snapshot", true), reserved("some", true), unreserved("sql", true), unreserved("stable", true), unreserved("standalone", true),
    unreserved("start", true), unreserved("statement", true), unreserved("statistics", true), unreserved("stdin", true), unreserved("stdout", true),
    unreserved("storage", true), unreserved("stored", true), unreserved("strict", true), unreserved("strip", true), unreserved("subscription", true),
    col_name("substring", true), unreserved("support", true), reserved("symmetric", true), unreserved("sysid", true), unreserved("system", true),
    reserved("table", true), unreserved("tables", true), type_or_func("tablesample", true), unreserved("tablespace", true), unreserved("temp", true),
    unreserved("template", true), unreserved("temporary", true), unreserved("text", true), reserved("then", true), unreserved("ties", true),
    col_name("time", true), col_name("timestamp", true), reserved("to", false), reserved("trailing", true), unreserved("transaction", true),
    unreserved("transform", true), col_name("treat", true), unreserved("trigger", true), col_name("trim", true), reserved("true", true),
    unreserved("truncate", true), unreserved("trusted", true), unreserved("type", true), unreserved("types", true), unreserved("uescape", true),
    unreserved("unbounded", true), unreserved("uncommitted", true), unreserved("unencrypted", true), reserved("union", false),
    reserved("unique", true), unreserved("unknown", true), unreserved("unlisten", true), unreserved("unlogged", true), unreserved("until", true),
    unreserved("update", true), reserved("user", true), reserved("using", true), unreserved("vacuum", true), unreserved("valid", true),
    unreserved("validate", true), unreserved("validator", true), unreserved("value", true), col_name("values", true), col_name("varchar", true),
    reserved("variadic", true), unreserved("varying", false), type_or_func("verbose", true), unreserved("version", true), unreserved("view", true),
    unreserved("views", true), unreserved("volatile", true), reserved("when", true), reserved("where", false), unreserved("whitespace", true),
    reserved("window", false), reserved("with", false), unreserved("within", false), unreserved("without", false), unreserved("work", true),
    unreserved("wrapper", true), unreserved("write", true), unreserved("xml", true), col_name("xmlattributes", true), col_name("xmlconcat", true),
    col_name("xmlelement", true), col_name("xmlexists", true), col_name("xmlforest", true), col_name("xmlnamespaces", true),
    col_name("xmlparse", true), col_name("xmlpi", true), col_name("xmlroot", true), col_name("xmlserialize", true), col_name("xmltable", true),
    unreserved("year", false), unreserved("yes", true), unreserved("zone", true),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_complete() {
        assert_eq!(KEYWORDS.len(), 460);
        assert_eq!(keyword_table(PostgresVersion::V18).len(), 494);
        assert!(KEYWORDS.windows(2).all(|w| w[0].word < w[1].word));
        assert_eq!(category("select"), Some(KeywordCategory::Reserved));
        assert_eq!(category("between"), Some(KeywordCategory::ColumnName));
        assert_eq!(category("left"), Some(KeywordCategory::TypeOrFunction));
        assert_eq!(category("abort"), Some(KeywordCategory::Unreserved));
        assert_eq!(category("top"), None);
        assert!(!is_bare_label("year") && is_bare_label("select") && is_bare_label("x"));
    }
}
