//! Reads partition keys and bounds from the catalogs, and derives partition constraints from them
//! (`RelationBuildPartitionKey` and `get_partition_qual_relid` in PostgreSQL's partcache.c).

use super::CatalogReader;
use crate::metadata::{PlanCatalog, column_type, operator_call};
use crate::partition::*;
use redoubt_analyze::query::{BOOL_TYPE, CallForm, ColumnType, Expr, Position, Var};
use redoubt_analyze::stored::{RangeBoundValue, StoredBound};
use redoubt_analyze::{DeparseContext, analyze_index_expression, deparse_key};
use redoubt_catalog::rows::PgInherits;
use redoubt_catalog::{Relation, index_oids, split_expressions};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, io};
use redoubt_sql::tree::{self as ast, StatementKind, UtilityStatement};
use std::borrow::Cow;
use std::sync::Arc;

/// A partitioned table's partitions.
pub struct Partitions {
    /// The partition key.
    pub key: PartitionKey,
    /// The partitions, in order of OID.
    pub tables: Vec<Arc<Relation>>,
    /// The bound of each partition in `tables`.
    pub bounds: Vec<PartitionBound>,
    /// The partition bounds, organized for looking up a row's partition. Partitions are identified by their index in
    /// `tables`.
    pub lookup: PartitionLookup,
}

impl CatalogReader<'_> {
    pub(super) fn index_ancestors(&self, index: Oid) -> PgResult<Vec<Oid>> {
        let mut found = Vec::new();
        let mut next = index;
        loop {
            let rows = self.view.probe_with_relation_dependency::<PgInherits>(
                next,
                index_oids::INHERITS_RELID,
                &[Datum::Oid(next)],
            )?;
            let Some(row) = rows.first() else { return Ok(found) };
            next = row.inhparent;
            found.push(next);
        }
    }

    /// Returns the partition key of a table.
    ///
    /// # Errors
    /// Fails with `XX000` if the table is not partitioned, or if its key cannot be read.
    pub fn partition_key(&self, table: &Relation) -> PgResult<PartitionKey> {
        let not_cut = || PgError::internal(format!("table \"{}\" is not partitioned", table.name));
        let row = table.partition_key_row.as_ref().ok_or_else(not_cut)?;
        let shape = self.table_shape(table);
        let texts = row.partexprs.as_deref().map(split_expressions).unwrap_or_default();
        let mut texts = texts.iter();
        let mut columns = Vec::with_capacity(row.partattrs.len());
        for (at, attno) in row.partattrs.iter().enumerate() {
            let (expr, display_name): (Expr, Arc<str>) = match *attno {
                0 => {
                    let text = texts.next().ok_or_else(|| PgError::internal("too few partexprs"))?;
                    let raw = redoubt_sql::parse_expression(text)?;
                    let expr = analyze_index_expression(&raw, &shape, self.analyze_context())?;
                    let pretty = DeparseContext {
                        catalog: self.view,
                        env: self.env,
                        search_path: self.search_path,
                        pretty: true,
                    };
                    let text = deparse_key(&expr, &shape, pretty)?;
                    (expr, text.into())
                }
                attno => (table_column_var(table, attno), table.desc.attrs[attno as usize - 1].name.clone()),
            };
            let class = self.view.opclass_by_oid(row.partclass[at])?;
            let class = class.ok_or_else(|| PgError::internal("a partition key has no operator class"))?;
            let (type_oid, collation) = (expr.ty().type_oid, row.partcollation[at]);
            let function = match row.partstrat {
                'h' => None,
                _ => self.routing_function(table, &class, type_oid)?,
            };
            columns.push(PartitionColumn {
                user_defined_order: function.map(|function| UserDefinedOrder {
                    compare_function: function,
                    type_oid,
                    collation,
                }),
                attno: *attno,
                display_name,
                type_oid,
                typmod: expr.ty().typmod,
                collation,
                collator: self.view.key_collator(class.opcfamily, type_oid, collation)?,
                family: class.opcfamily,
                opclass_input_type: class.opcintype,
                expr,
            });
        }
        Ok(PartitionKey { strategy: PartitionStrategy::from_partstrat(row.partstrat), columns })
    }

    /// Returns the function that compares a key column with the bounds, if the built-in order of values cannot. That
    /// order does not recognize a domain over `bpchar` or `oidvector` inside an array or a row. A table from a volume
    /// format up to 7 has no dependency on the function, and keeps the order by which its rows were routed.
    fn routing_function(
        &self,
        table: &Relation,
        class: &redoubt_catalog::rows::PgOpclass,
        type_oid: Oid,
    ) -> PgResult<Option<crate::metadata::SupportFunction>> {
        if redoubt_functions::collation::nests_bpchar_or_oidvector_domain(self.env, type_oid)? {
            let function = self.view.family_proc(class.opcfamily, class.opcintype, class.opcintype, 1)?;
            if self.view.has_routing_function(table.oid, function)? {
                return self.support_function(function).map(Some);
            }
        }
        self.user_comparison_function(class.opcfamily, class.opcintype)
    }

    /// Returns the partitions of a table.
    ///
    /// # Errors
    /// The same as [`CatalogReader::partition_key`].
    pub fn read_partitions(&self, table: &Relation) -> PgResult<Partitions> {
        self.partitions_from_children(table, &self.view.children_including_detaching(table.oid)?)
    }

    pub(super) fn partitions_from_children(
        &self,
        table: &Relation,
        children: &[Arc<PgInherits>],
    ) -> PgResult<Partitions> {
        let tables = children.iter().map(|row| self.relation(row.inhrelid)).collect::<PgResult<_>>()?;
        self.read_bounds(self.partition_key(table)?, tables)
    }

    /// Reads the bounds of some partitions of the table with this key.
    ///
    /// # Errors
    /// `XX000` if a bound cannot be read.
    pub fn read_bounds(&self, key: PartitionKey, tables: Vec<Arc<Relation>>) -> PgResult<Partitions> {
        let bounds: Vec<_> =
            tables.iter().map(|table| self.cached_bound(&key, table)).collect::<PgResult<_>>()?;
        let lookup = PartitionLookup::for_key(self.env, &key, &mut Cow::Borrowed(&bounds[..]), bounds.len())?;
        Ok(Partitions { key, tables, bounds, lookup })
    }

    /// Parses the stored bound of a partition.
    pub(super) fn partition_bound(
        &self,
        key: &PartitionKey,
        partition: &Relation,
    ) -> PgResult<PartitionBound> {
        let text = partition.class.relpartbound.as_deref().unwrap_or_default();
        let damaged = || PgError::internal(format!("partition \"{}\" has no bound", partition.name));
        if let Some(stored) = StoredBound::read(text, self.analyze_context())? {
            return convert_stored_bound(stored).ok_or_else(damaged);
        }
        // Up to data format 3, the bound is stored as SQL text.
        let statement = redoubt_sql::parse(&format!("CREATE TABLE p PARTITION OF t {text}"))?.pop();
        let StatementKind::Utility(utility) = statement.ok_or_else(damaged)?.kind else {
            return Err(damaged());
        };
        let UtilityStatement::CreateTable(create) = *utility else { return Err(damaged()) };
        let (_, bound) = create.partition_of.ok_or_else(damaged)?;
        let value = |column: usize, raw: &ast::Expr| match raw {
            ast::Expr::Literal { value, .. } => self.parse_bound_value(&key.columns[column], value),
            _ => Err(damaged()),
        };
        let end = |(column, raw): (usize, &ast::Expr)| match raw {
            ast::Expr::Column(name) if name.parts[0].as_str() == "minvalue" => Ok(RangeDatum::Min),
            ast::Expr::Column(name) if name.parts[0].as_str() == "maxvalue" => Ok(RangeDatum::Max),
            raw => value(column, raw).map(RangeDatum::Value),
        };
        Ok(match &bound.kind {
            ast::PartitionBoundKind::Default => PartitionBound::Default,
            ast::PartitionBoundKind::In(values) => {
                PartitionBound::List(values.iter().map(|raw| value(0, raw)).collect::<PgResult<_>>()?)
            }
            ast::PartitionBoundKind::Range { from, to } => PartitionBound::Range {
                from: from.iter().enumerate().map(end).collect::<PgResult<_>>()?,
                to: to.iter().enumerate().map(end).collect::<PgResult<_>>()?,
            },
            ast::PartitionBoundKind::Hash { modulus, remainder } => {
                PartitionBound::Hash { modulus: *modulus, remainder: *remainder }
            }
        })
    }

    fn parse_bound_value(&self, column: &PartitionColumn, value: &ast::Literal) -> PgResult<Datum> {
        let text: Arc<str> = match value {
            ast::Literal::Null => return Ok(Datum::Null),
            ast::Literal::Integer(number) => number.to_string().into(),
            ast::Literal::Boolean(value) => value.to_string().into(),
            ast::Literal::Number(text) | ast::Literal::String(text) | ast::Literal::BitString(text) => {
                text.clone()
            }
        };
        io::input(column.type_oid, column.typmod, &text, self.env)
    }

    /// Returns the partition constraint in terms of the partition's own columns: the condition of its bound, and those
    /// of its ancestors' bounds.
    ///
    /// # Errors
    /// The same as [`CatalogReader::partition_key`].
    pub fn partition_conditions(&self, partition: &Relation) -> PgResult<Vec<Expr>> {
        let mut found = Vec::new();
        let mut current = self.relation(partition.oid)?;
        while current.class.relispartition {
            let parent = match current.parents.first() {
                Some(parent) => self.relation(*parent)?,
                None => break,
            };
            if let Some(mut condition) = self.bound_condition(&parent, &current)? {
                crate::planner::map_columns_by_name(&mut condition, &parent.desc, &partition.desc);
                found.push(condition);
            }
            current = parent;
        }
        // The condition of the topmost ancestor comes first.
        found.reverse();
        Ok(found)
    }

    /// Returns the condition that a row of `table` is outside the bound of `partition`. Both descend from `parent`.
    ///
    /// # Errors
    /// The same as [`CatalogReader::partition_key`].
    pub fn outside_bound_condition(
        &self,
        parent: &Relation,
        partition: &Arc<Relation>,
        table: &Relation,
    ) -> PgResult<Expr> {
        let mut inside = conjunction(Vec::from_iter(self.bound_condition(parent, partition)?));
        crate::planner::map_columns_by_name(&mut inside, &parent.desc, &table.desc);
        Ok(Expr::Not(Box::new(inside)))
    }

    /// Returns the condition equivalent to a partition's bound, in terms of its parent's columns. Returns `None` if the
    /// partition accepts all rows.
    fn bound_condition(&self, parent: &Relation, partition: &Arc<Relation>) -> PgResult<Option<Expr>> {
        let key = &self.partition_key(parent)?;
        match &self.cached_bound(key, partition)? {
            PartitionBound::List(values) => self.list_partition_constraint(key, values).map(Some),
            PartitionBound::Range { from, to } => {
                let mut parts = not_null_conditions(key);
                parts.extend(self.range_condition(key, from, to)?);
                Ok(Some(conjunction(parts)))
            }
            PartitionBound::Hash { modulus, remainder } => {
                self.hash_condition(parent, key, *modulus, *remainder).map(Some)
            }
            PartitionBound::Default => self.default_partition_condition(&self.read_partitions(parent)?),
        }
    }

    fn key_comparison(&self, column: &PartitionColumn, strategy: u8, value: &Datum) -> PgResult<Expr> {
        let (class, catalog): (Oid, &dyn PlanCatalog) = (column.opclass_input_type, self);
        let is_generic = redoubt_analyze::is_polymorphic(class) || class == redoubt_functions::types::RECORD;
        let own = if is_generic { column.type_oid } else { class };
        let ty = ColumnType { type_oid: own, typmod: -1, collation: column.collation };
        let mut left = column.expr.clone();
        if own != column.type_oid {
            left = Expr::Relabel { arg: Box::new(left), ty, explicit: false };
        }
        let right = Expr::Const { value: value.clone(), ty };
        // A class may lack some operators. `a > b` is also `b < a`, `NOT a <= b` and `NOT b >= a`.
        let opposite = (strategy + 3) % 6;
        let forms = [
            (strategy, false, false),
            (6 - strategy, true, false),
            (opposite, false, true),
            (6 - opposite, true, true),
        ];
        for (member, is_swapped, is_negated) in forms {
            let operator = catalog.btree_operator(column.family, member, class, class)?;
            if operator == 0 {
                continue;
            }
            let (left, right) = if is_swapped { (right, left) } else { (left, right) };
            let Some(call) = operator_call(catalog, operator, left, right, column.collation)? else { break };
            return Ok(if is_negated { Expr::Not(Box::new(call)) } else { call });
        }
        Err(PgError::internal(format!("missing operator {strategy} of a partition key")))
    }

    fn list_partition_constraint(&self, key: &PartitionKey, values: &[Datum]) -> PgResult<Expr> {
        let column = &key.columns[0];
        let is_null = |negated| Expr::IsNull { arg: Box::new(column.expr.clone()), negated, row: false };
        let present: Vec<&Datum> = values.iter().filter(|value| !value.is_null()).collect();
        let equal = match present.as_slice() {
            [] => return Ok(is_null(false)),
            [only] => self.key_comparison(column, 3, only)?,
            // Array values cannot be collected in an array, which would flatten them into one multidimensional array.
            several if self.view.array_element(column.type_oid)?.is_some() => {
                let equal = several.iter().map(|value| self.key_comparison(column, 3, value));
                Expr::Or(equal.collect::<PgResult<_>>()?)
            }
            [first, ..] => {
                let Expr::Call(mut call) = self.key_comparison(column, 3, first)? else {
                    return Err(PgError::internal("a comparison is a call"));
                };
                let element = call.args[1].ty();
                let array = self.view.array_type(element.type_oid)?.unwrap_or(0);
                let constant = |value: &&Datum| Expr::Const { value: (*value).clone(), ty: element };
                call.args[1] = Expr::Array {
                    elements: present.iter().map(constant).collect(),
                    element_type: element.type_oid,
                    multidim: false,
                    ty: ColumnType { type_oid: array, ..element },
                };
                Expr::ScalarArrayOp { call, any: true }
            }
        };
        Ok(match present.len() < values.len() {
            true => Expr::Or(vec![is_null(false), equal]),
            false => Expr::And(vec![is_null(true), equal]),
        })
    }

    /// Builds the condition of a range bound, such as `(a > 1 OR (a = 1 AND b >= 2)) AND ...`, without the IS NOT NULL
    /// tests.
    fn range_condition(
        &self,
        key: &PartitionKey,
        from: &[RangeDatum],
        to: &[RangeDatum],
    ) -> PgResult<Vec<Expr>> {
        let mut parts = Vec::new();
        let mut start = 0;
        // A leading column with equal lower and upper bounds must have exactly that value.
        while let (Some(RangeDatum::Value(low)), Some(RangeDatum::Value(high))) =
            (from.get(start), to.get(start))
        {
            let order = || match key.columns[start].user_defined_order {
                Some(order) => order.compare(self.env, low, high),
                None => Ok(key.columns[start].order().compare(low, high)),
            };
            if start + 1 == key.columns.len() || order()?.is_ne() {
                break;
            }
            parts.push(self.key_comparison(&key.columns[start], 3, low)?);
            start += 1;
        }
        parts.extend(self.range_bound_condition(key, from, start, true)?);
        parts.extend(self.range_bound_condition(key, to, start, false)?);
        Ok(parts)
    }

    /// Builds the condition that the lower or upper bound of a range partition imposes on the key columns from index
    /// `start` on.
    fn range_bound_condition(
        &self,
        key: &PartitionKey,
        end: &[RangeDatum],
        start: usize,
        lower: bool,
    ) -> PgResult<Option<Expr>> {
        // The strategies of the comparisons that exclude and include the bound.
        let (strict, loose) = if lower { (5, 4) } else { (1, 2) };
        let mut arms = Vec::new();
        for last in start..end.len() {
            let RangeDatum::Value(value) = &end[last] else { break };
            let mut parts = Vec::new();
            for (column, fixed) in key.columns[start..last].iter().zip(&end[start..last]) {
                if let RangeDatum::Value(value) = fixed {
                    parts.push(self.key_comparison(column, 3, value)?);
                }
            }
            let next = end.get(last + 1);
            // The lower bound is inclusive, and the upper bound is exclusive.
            let includes = match next {
                None => lower,
                Some(next) if lower => matches!(next, RangeDatum::Min),
                Some(next) => matches!(next, RangeDatum::Max),
            };
            parts.push(self.key_comparison(
                &key.columns[last],
                if includes { loose } else { strict },
                value,
            )?);
            arms.push(conjunction(parts));
            if !matches!(next, Some(RangeDatum::Value(_))) {
                break;
            }
        }
        Ok(match arms.len() {
            0 => None,
            1 => arms.pop(),
            _ => Some(Expr::Or(arms)),
        })
    }

    fn hash_condition(
        &self,
        parent: &Relation,
        key: &PartitionKey,
        modulus: i32,
        remainder: i32,
    ) -> PgResult<Expr> {
        let proc = self.proc(SATISFIES_HASH_PARTITION_OID)?;
        let proc = proc.ok_or_else(|| PgError::internal("satisfies_hash_partition is missing"))?;
        let constant =
            |value, type_oid| Expr::Const { value, ty: ColumnType { type_oid, typmod: -1, collation: 0 } };
        let mut args = vec![
            constant(Datum::Oid(parent.oid), redoubt_functions::types::OID),
            constant(Datum::Int4(modulus), redoubt_functions::types::INT4),
            constant(Datum::Int4(remainder), redoubt_functions::types::INT4),
        ];
        args.extend(key.columns.iter().map(|column| column.expr.clone()));
        Ok(Expr::Call(Box::new(redoubt_analyze::query::Call {
            proc_oid: SATISFIES_HASH_PARTITION_OID,
            function: self.internal_function(proc.symbol()),
            name: proc.name.clone(),
            strict: proc.strict,
            properties: proc.properties,
            returns_set: false,
            variadic: false,
            arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(),
            args,
            ty: BOOL_TYPE,
            input_collation: 0,
            form: CallForm::Function,
            position: None,
        })))
    }

    /// Builds the condition of the default partition, which accepts the rows that no other partition accepts.
    fn default_partition_condition(&self, siblings: &Partitions) -> PgResult<Option<Expr>> {
        let key = &siblings.key;
        let mut others = Vec::from_iter(siblings.bounds.iter().enumerate());
        others.sort_by_key(|(at, _)| siblings.lookup.partition_position(*at));
        let mut values = Vec::new();
        let mut arms = Vec::new();
        for (_, bound) in others {
            match bound {
                PartitionBound::List(own) => values.extend(own.iter().cloned()),
                PartitionBound::Range { from, to } => {
                    arms.push(conjunction(self.range_condition(key, from, to)?))
                }
                _ => {}
            }
        }
        if let Some(column) = key.columns.first().filter(|column| column.user_defined_order.is_none()) {
            values.sort_by(|a: &Datum, b: &Datum| match (a.is_null(), b.is_null()) {
                (false, false) => column.order().compare(a, b),
                (a, b) => a.cmp(&b),
            });
        }
        let theirs = match (values.is_empty(), arms.len()) {
            (false, _) => self.list_partition_constraint(key, &values)?,
            (true, 0) => return Ok(None),
            (true, count) => {
                let mut parts = not_null_conditions(key);
                parts.push(if count == 1 { arms.swap_remove(0) } else { Expr::Or(arms) });
                conjunction(parts)
            }
        };
        Ok(Some(Expr::Not(Box::new(theirs))))
    }
}

pub(super) fn table_column_var(table: &Relation, attno: i16) -> Expr {
    let ty = column_type(&table.desc, attno);
    Expr::Var(Var {
        rt: 0,
        attno,
        type_oid: ty.type_oid,
        typmod: ty.typmod,
        collation: ty.collation,
        levels_up: 0,
        position: Position::default(),
    })
}

fn not_null_conditions(key: &PartitionKey) -> Vec<Expr> {
    let present = |column: &PartitionColumn| Expr::IsNull {
        arg: Box::new(column.expr.clone()),
        negated: true,
        row: false,
    };
    key.columns.iter().map(present).collect()
}

/// Returns the conjunction of the parts, or the constant true if there are none.
fn conjunction(mut parts: Vec<Expr>) -> Expr {
    match parts.len() {
        0 => Expr::Const { value: Datum::Bool(true), ty: BOOL_TYPE },
        1 => parts.swap_remove(0),
        _ => Expr::And(parts),
    }
}

fn convert_stored_bound(stored: StoredBound) -> Option<PartitionBound> {
    let value = |expr| if let Expr::Const { value, .. } = expr { Some(value) } else { None };
    let end = |end| match end {
        RangeBoundValue::Min => Some(RangeDatum::Min),
        RangeBoundValue::Max => Some(RangeDatum::Max),
        RangeBoundValue::Value(expr) => value(expr).map(RangeDatum::Value),
    };
    let ends = |ends: Vec<RangeBoundValue>| ends.into_iter().map(end).collect::<Option<Vec<_>>>();
    Some(match stored {
        StoredBound::Default => PartitionBound::Default,
        StoredBound::Hash(modulus, remainder) => PartitionBound::Hash { modulus, remainder },
        StoredBound::List(values) => {
            PartitionBound::List(values.into_iter().map(value).collect::<Option<_>>()?)
        }
        StoredBound::Range(from, to) => PartitionBound::Range { from: ends(from)?, to: ends(to)? },
    })
}
