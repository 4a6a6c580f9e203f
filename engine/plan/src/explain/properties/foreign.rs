//! The EXPLAIN properties of a foreign scan.

use super::{Explainer, Property};
use crate::foreign::{ForeignScan, ForeignSource, RemoteQuery};
use crate::join::JoinType;
use crate::range::RangeKind;
use redoubt_analyze::query::{CommandType, Expr};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, io, quote_literal, types};

type Properties = Vec<(&'static str, Property)>;

impl Explainer<'_> {
    pub(super) fn foreign_title(&self, scan: &ForeignScan) -> PgResult<(&'static str, String, Properties)> {
        let (name, operation) = match scan.direct_modify_command() {
            Some(CommandType::Update) => ("Foreign Update", "Update"),
            Some(_) => ("Foreign Delete", "Delete"),
            None => ("Foreign Scan", "Select"),
        };
        let (_, title, mut words) = match scan.source {
            ForeignSource::Table(range) => self.scan_title(name, range)?,
            _ => (name, name.to_owned(), Vec::new()),
        };
        words.insert(0, ("Operation", Property::Text(operation.to_owned())));
        Ok(("Foreign Scan", title, words))
    }

    /// Returns the EXPLAIN properties of a foreign scan that are shown after its filter.
    pub(super) fn foreign_details(&self, scan: &ForeignScan) -> PgResult<Properties> {
        let mut list = Vec::new();
        match scan.source {
            ForeignSource::Table(range) => {
                list.extend(self.foreign_file(range)?.map(|name| ("Foreign File", name)))
            }
            _ => list.push(("Relations", self.describe_relations(&scan.source)?)),
        }
        if let RangeKind::Past(table) = &self.plan.ranges[scan.source.table_rt_indexes()[0]].kind {
            let moment = Datum::TimestampTz(table.moment_us);
            list.push(("As Of", io::output_string(&moment, types::TIMESTAMPTZ, self.context.env)?));
        }
        if let Some(query) = scan.remote_query.as_ref().filter(|_| self.options.verbose) {
            list.push(("Remote SQL", self.remote_sql(query)?));
        }
        Ok(list.into_iter().map(|(name, text)| (name, Property::Text(text))).collect())
    }

    /// Returns the file name of a `file_fdw` table.
    fn foreign_file(&self, range: usize) -> PgResult<Option<String>> {
        let RangeKind::Relation { relid, .. } = self.plan.ranges[range].kind else { return Ok(None) };
        let options = self.context.catalog.foreign_table(relid)?.ftoptions;
        Ok(options.iter().flatten().find_map(|option| option.strip_prefix("filename=").map(str::to_owned)))
    }

    fn describe_relations(&self, source: &ForeignSource) -> PgResult<String> {
        Ok(match source {
            ForeignSource::Table(range) => self.scan_title("", *range)?.1.replacen(" on ", "", 1),
            ForeignSource::Aggregate(_, input) => {
                format!("Aggregate on ({})", self.describe_relations(input)?)
            }
            ForeignSource::Join(join, sides) => {
                let word = match join {
                    JoinType::Left => "LEFT",
                    JoinType::Full => "FULL",
                    _ => "INNER",
                };
                format!(
                    "({}) {word} JOIN ({})",
                    self.describe_relations(&sides[0])?,
                    self.describe_relations(&sides[1])?
                )
            }
        })
    }

    /// Returns the remote SQL. Values that are not known before the scan starts are shown as `$1`, `$2` and so on.
    fn remote_sql(&self, query: &RemoteQuery) -> PgResult<String> {
        let (mut sql, mut parameters) = (query.sql_fragments[0].clone(), 0);
        for (expr, following) in query.value_exprs.iter().zip(&query.sql_fragments[1..]) {
            sql += &match expr {
                Expr::Const { value: Datum::Null, .. } => "NULL".to_owned(),
                Expr::Const { value, ty } => {
                    quote_literal(&io::output_string(value, ty.type_oid, self.context.env)?)
                }
                _ => {
                    parameters += 1;
                    format!("${parameters}")
                }
            };
            sql += following;
        }
        Ok(sql)
    }
}
