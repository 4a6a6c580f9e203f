//! Prints the names of relations in scope and of catalog objects, qualified where necessary.

use super::joins::JoinNames;
use super::{DeparseContext, Printer};
use crate::clauses::returning::{self, ReturningRelation};
use crate::expressions::ddl_expr::ExpressionTableInfo;
use crate::query::{Expr, Query, RteKind, SortGroup, TargetEntry, Var, WindowClause};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The range-table entries and clauses that the column references of one query level refer to, as the deparser needs
/// them.
pub(super) struct DeparseScope {
    /// For each range-table entry, its printed name (if any) and its column names.
    pub entries: Vec<(Option<String>, Vec<Arc<str>>)>,
    /// The names and columns of the CTEs. A CTE hides a relation of the same name.
    pub ctes: Vec<(Arc<str>, Vec<Arc<str>>)>,
    /// The query's window definitions, used to print OVER clauses.
    pub windows: Vec<WindowClause>,
    /// The query's grouping keys, used to print GROUPING calls.
    pub group_by: Vec<SortGroup>,
    /// The target list that windows and grouping keys refer to. Empty if the query has neither windows nor grouping
    /// keys.
    pub targets: Vec<TargetEntry>,
    /// The names of the output columns of the query's joins.
    pub joins: JoinNames,
    /// The subqueries in the range table that have a column of type `record`, each with its range-table index.
    pub subqueries_with_record_columns: Vec<(usize, Query)>,
    /// The queries of the CTEs that have columns of type `record`.
    pub ctes_with_record_columns: Vec<(usize, Query)>,
    /// The index of the range-table entry that represents `MERGE_ACTION()`.
    pub merge_action: Option<usize>,
}

impl DeparseScope {
    pub(super) fn for_table(table: &ExpressionTableInfo) -> DeparseScope {
        let columns = table.desc.attrs.iter().map(|attribute| attribute.name.clone()).collect();
        DeparseScope {
            entries: vec![(Some(table.name.to_string()), columns)],
            ctes: Vec::new(),
            windows: Vec::new(),
            group_by: Vec::new(),
            targets: Vec::new(),
            joins: JoinNames::default(),
            subqueries_with_record_columns: Vec::new(),
            ctes_with_record_columns: Vec::new(),
            merge_action: None,
        }
    }
}

impl Printer<'_> {
    /// Builds a query's scope, giving every entry a name that is unique across this and all outer levels.
    pub(super) fn build_scope(&self, query: &Query) -> DeparseScope {
        let mut taken: Vec<String> = self
            .scopes
            .iter()
            .flat_map(|scope| scope.entries.iter().filter_map(|(name, _)| name.clone()))
            .collect();
        let mut entries = Vec::with_capacity(query.rtable.len());
        for (rt, entry) in query.rtable.iter().enumerate() {
            let named = (entry.in_from_clause || matches!(entry.kind, RteKind::Excluded))
                && !(matches!(entry.kind, RteKind::Join) && &*entry.alias == "unnamed_join");
            let name = named.then(|| unique_name(&entry.alias, &taken));
            taken.extend(name.clone());
            let name = name.or_else(|| entry.is_old_or_new().then(|| entry.alias.to_string()));
            entries.push((name, entry_column_names(query, rt)));
        }
        let joins = JoinNames::for_query(query, &entries);
        let needs_targets = !query.windows.is_empty() || !query.group_by.is_empty();
        let has_record = |query: &Query| {
            query
                .output_columns()
                .iter()
                .any(|target| target.expr.ty().type_oid == redoubt_functions::types::RECORD)
        };
        let record_ctes: Vec<_> = query
            .ctes
            .iter()
            .enumerate()
            .filter(|(_, cte)| has_record(&cte.query))
            .map(|(at, cte)| (at, Query::clone(&cte.query)))
            .collect();
        let source = |kind: &RteKind| match kind {
            RteKind::Subquery(inner) => has_record(inner).then(|| Query::clone(inner)),
            RteKind::Cte { levels_up, index, self_reference: false, .. } => {
                let ctes = match levels_up.checked_sub(1) {
                    None => &record_ctes,
                    Some(up) => &self.scopes.iter().rev().nth(up)?.ctes_with_record_columns,
                };
                ctes.iter().find(|(at, _)| at == index).map(|(_, query)| query.clone())
            }
            _ => None,
        };
        DeparseScope {
            subqueries_with_record_columns: query
                .rtable
                .iter()
                .enumerate()
                .filter_map(|(rt, entry)| Some((rt, source(&entry.kind)?)))
                .collect(),
            ctes_with_record_columns: record_ctes,
            merge_action: returning::find_returning_entry(&query.rtable, ReturningRelation::MergeAction),
            entries,
            ctes: query.ctes.iter().map(|cte| (cte.name.clone(), cte.column_names.clone())).collect(),
            windows: query.windows.clone(),
            group_by: query.group_by.clone(),
            targets: if needs_targets { query.target_list.clone() } else { Vec::new() },
            joins,
        }
    }

    /// The name of a field of a `record` value, found by tracing the value to its source.
    pub(super) fn record_field_name(&mut self, record: &Expr, index: usize) -> Option<Arc<str>> {
        match record {
            Expr::Call(call) => {
                let proc = self.require_proc(call.proc_oid).ok()?;
                let outputs = self
                    .context
                    .analyze_context(&[])
                    .into_analyzer()
                    .output_parameter_columns(&proc, &call.arg_types)
                    .ok()??;
                outputs.0.get(index).cloned()
            }
            Expr::Var(var) => {
                let level = self.scopes.len().checked_sub(1 + var.levels_up)?;
                if var.attno == 0 {
                    return self.scopes[level].entries.get(var.rt)?.1.get(index).cloned();
                }
                let (_, query) = self.scopes[level]
                    .subqueries_with_record_columns
                    .iter()
                    .find(|(rt, _)| *rt == var.rt)?
                    .clone();
                let target = query.output_columns().get(usize::try_from(var.attno - 1).ok()?)?;
                let inner = self.scopes.split_off(level + 1);
                self.scopes.push(self.build_scope(&query));
                let name = self.record_field_name(&target.expr, index);
                self.scopes.splice(level + 1.., inner);
                name
            }
            _ => None,
        }
    }

    pub(super) fn print_ident(&mut self, name: &str) {
        self.out.push_str(&quote_identifier(name));
    }

    /// Returns a relation's name as printed, and its bare name. The printed name is schema-qualified if the search path
    /// does not find the relation or a CTE hides it.
    pub(super) fn relation_name(&self, relid: Oid) -> PgResult<(String, Arc<str>)> {
        let relation = self
            .context
            .catalog
            .relation_by_oid(relid)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {relid}")))?;
        let hidden =
            self.scopes.iter().any(|scope| scope.ctes.iter().any(|(name, _)| *name == relation.name));
        let printed = match hidden {
            true => self.context.catalog.quote_in_schema(Some(relation.namespace), &relation.name)?,
            false => self.context.catalog.relation_name(&relation, self.context.search_path)?,
        };
        Ok((printed, relation.name.clone()))
    }

    pub(super) fn print_type_name(&mut self, oid: Oid, typmod: i32) -> PgResult<()> {
        let name = self.context.catalog.format_type(oid, Some(typmod), self.context.search_path)?;
        self.print_text(&name);
        Ok(())
    }

    pub(super) fn require_proc(&self, oid: Oid) -> PgResult<Arc<PgProc>> {
        self.context
            .catalog
            .proc_by_oid(oid)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for function {oid}")))
    }

    /// Returns a function's name, schema-qualified if the search path would resolve its name and argument types to
    /// another function or to none.
    pub(super) fn proc_name(&self, proc: &PgProc) -> PgResult<String> {
        let same_name =
            self.context.catalog.procs_by_name_with_overrides(&proc.proname, self.context.search_path)?;
        let first = self.context.search_path.iter().find_map(|schema| {
            same_name.iter().find(|p| p.pronamespace == *schema && p.proargtypes == proc.proargtypes)
        });
        let visible = first.is_some_and(|found| found.oid == proc.oid);
        // Unqualified, these would start a grouping set.
        let reserved = self.in_group_by && matches!(&*proc.proname, "cube" | "rollup");
        let schema = (!visible || reserved).then_some(proc.pronamespace);
        self.context.catalog.quote_in_schema(schema, &proc.proname)
    }

    pub(super) fn operator_name(&self, oid: Oid) -> PgResult<String> {
        self.context.operator_name(oid)
    }

    pub(super) fn collation_name(&self, oid: Oid) -> PgResult<String> {
        self.context.collation_name(oid)
    }
}

/// Returns the column names of a range-table entry. If several columns share a name and the query references one of
/// them, the duplicates get numeric suffixes. A query can reference such a column through `*`.
fn entry_column_names(query: &Query, rt: usize) -> Vec<Arc<str>> {
    let names = &query.rtable[rt].column_names;
    let mut seen = HashSet::new();
    let repeated: HashSet<&Arc<str>> =
        names.iter().filter(|name| !name.is_empty() && !seen.insert(*name)).collect();
    let mut is_ambiguous = false;
    if !repeated.is_empty() && query.rtable[rt].in_from_clause {
        crate::visit::visit_query(query, 0, &mut |node, depth| {
            if let Expr::Var(var @ Var { attno: 1.., .. }) = node
                && (var.rt, var.levels_up) == (rt, depth)
            {
                is_ambiguous |= names.get(var.attno as usize - 1).is_some_and(|name| repeated.contains(name));
            }
            true
        });
    }
    if !is_ambiguous || query.set_operation.is_some() {
        return names.clone();
    }
    let mut counts: HashMap<&Arc<str>, usize> = HashMap::new();
    let numbered = names.iter().map(|name| {
        // A dropped column has no name.
        if name.is_empty() {
            return name.clone();
        }
        let count = counts.entry(name).or_default();
        loop {
            *count += 1;
            let candidate: Arc<str> = format!("{name}_{}", *count - 1).into();
            match *count {
                1 => return name.clone(),
                _ if !seen.contains(&candidate) => return candidate,
                _ => {}
            }
        }
    });
    numbered.collect()
}

/// Returns the name, with a numeric suffix if it is already taken.
fn unique_name(name: &str, taken: &[String]) -> String {
    let is_free = |candidate: &str| !taken.iter().any(|other| other == candidate);
    if is_free(name) {
        return name.to_string();
    }
    (1..)
        .map(|number| format!("{name}_{number}"))
        .find(|candidate| is_free(candidate))
        .expect("numbers do not end")
}

impl DeparseContext<'_> {
    pub(super) fn collation_name(&self, oid: Oid) -> PgResult<String> {
        let Some(own) = self.catalog.collation_by_oid(oid)? else { return Ok("???".into()) };
        let namesakes = self.catalog.collations_by_name(&own.collname)?;
        self.qualify_if_needed(own.collnamespace, &own.collname, |schema| {
            namesakes.iter().any(|other| other.collnamespace == schema)
        })
    }

    pub(super) fn opclass_name(&self, own: &redoubt_catalog::rows::PgOpclass) -> PgResult<String> {
        let classes = self.catalog.opclasses_of_method(own.opcmethod)?;
        self.qualify_if_needed(own.opcnamespace, &own.opcname, |schema| {
            classes.iter().any(|other| other.opcnamespace == schema && other.opcname == own.opcname)
        })
    }

    /// Quotes a name, and qualifies it unless `schema` is the first in the search path to contain that name.
    fn qualify_if_needed(&self, schema: Oid, name: &str, has_name: impl Fn(Oid) -> bool) -> PgResult<String> {
        let first = self.search_path.iter().copied().find(|schema| has_name(*schema));
        self.catalog.quote_in_schema((first != Some(schema)).then_some(schema), name)
    }

    /// Returns an operator's symbol, written as `OPERATOR(schema.op)` unless the search path resolves the bare symbol
    /// to this operator.
    pub(super) fn operator_name(&self, oid: Oid) -> PgResult<String> {
        let operator = self.catalog.operator_by_oid(oid)?;
        let operator =
            operator.ok_or_else(|| PgError::internal(format!("cache lookup failed for operator {oid}")))?;
        let same_name = self.catalog.operators_by_name(&operator.oprname)?;
        let first = self.search_path.iter().find_map(|schema| {
            same_name.iter().find(|o| {
                o.oprnamespace == *schema && (o.oprleft, o.oprright) == (operator.oprleft, operator.oprright)
            })
        });
        if first.is_some_and(|found| found.oid == oid) {
            return Ok(operator.oprname.to_string());
        }
        let schema = self.catalog.namespace_by_oid(operator.oprnamespace)?;
        let schema = schema.map_or_else(|| "???".into(), |schema| quote_identifier(&schema.nspname));
        Ok(format!("OPERATOR({schema}.{})", operator.oprname))
    }
}
