//! CREATE TABLE and CREATE TABLE AS.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses CREATE TABLE, after CREATE and any persistence keywords.
    pub(super) fn parse_create_table(&mut self, persistence: Persistence) -> PgResult<UtilityStatement> {
        self.expect("table")?;
        let if_not_exists = self.parse_if_not_exists()?;
        let name = self.parse_qualified_name()?;
        let mut table = CreateTable {
            name,
            persistence,
            if_not_exists,
            elements: Vec::new(),
            inherits: Vec::new(),
            partition_of: None,
            partition_by: None,
            of_type: None,
            access_method: None,
            options: Vec::new(),
            on_commit: OnCommit::None,
            tablespace: None,
        };
        if self.eat("of") {
            table.of_type = Some(TypeName::from_name(self.parse_any_name()?, Vec::new()));
            table.elements = self.parse_typed_table_elements()?;
        } else if self.eat_phrase_if_started(&["partition", "of"])? {
            let parent = self.parse_qualified_name()?;
            table.elements = self.parse_typed_table_elements()?;
            table.partition_of = Some((parent, self.parse_partition_bound()?));
        } else if self.at_create_table_as() {
            let columns = self.parse_optional_column_list()?;
            return self.parse_create_table_as(table, columns, false);
        } else {
            self.expect_lparen()?;
            if *self.peek() != Token::RParen {
                table.elements = self.parse_comma_list(Self::parse_table_element)?;
            }
            self.expect_rparen()?;
            if self.eat("inherits") {
                self.expect_lparen()?;
                table.inherits = self.parse_comma_list(Self::parse_qualified_name)?;
                self.expect_rparen()?;
            }
        }
        if self.eat_phrase_if_started(&["partition", "by"])? {
            table.partition_by = Some(self.parse_partition_spec()?);
        }
        self.parse_table_options(&mut table)?;
        Ok(UtilityStatement::CreateTable(table))
    }

    /// Parses the USING, WITH, ON COMMIT and TABLESPACE clauses of CREATE TABLE.
    fn parse_table_options(&mut self, table: &mut CreateTable) -> PgResult<()> {
        if self.eat("using") {
            table.access_method = Some(self.parse_col_id()?);
        }
        table.options = self.parse_with_reloptions()?;
        if self.eat_phrase_if_started(&["on", "commit"])? {
            table.on_commit = match self.expect_one_of(&["drop", "delete", "preserve"])? {
                "drop" => OnCommit::Drop,
                word => {
                    self.expect("rows")?;
                    if word == "delete" { OnCommit::DeleteRows } else { OnCommit::PreserveRows }
                }
            };
        }
        if self.eat("tablespace") {
            table.tablespace = Some(self.parse_col_id()?);
        }
        Ok(())
    }

    /// Whether the statement being parsed is CREATE TABLE AS. It is if the table name is followed by AS, by an option
    /// that can come before AS, or by a list of column names without types.
    fn at_create_table_as(&self) -> bool {
        if self.at_any(&["as", "using", "with", "without", "on", "tablespace"]) {
            return true;
        }
        *self.peek() == Token::LParen
            && self.is_col_id_at_offset(1)
            && matches!(self.peek_nth(2), Token::Comma | Token::RParen)
    }

    /// Parses the rest of CREATE TABLE AS or CREATE MATERIALIZED VIEW, after the column names.
    pub(super) fn parse_create_table_as(
        &mut self,
        mut table: CreateTable,
        columns: Vec<Ident>,
        materialized_view: bool,
    ) -> PgResult<UtilityStatement> {
        self.parse_table_options(&mut table)?;
        self.expect("as")?;
        let start = self.pos();
        let source = if self.at("execute") && !materialized_view {
            CreateTableAsSource::Execute(self.parse_execute()?)
        } else {
            CreateTableAsSource::Query(Box::new(self.parse_query()?))
        };
        let query_range = start..self.last_token_end();
        let with_data = self.parse_with_data()?;
        let into = IntoClause {
            name: table.name,
            columns,
            persistence: table.persistence,
            access_method: table.access_method,
            options: table.options,
            on_commit: table.on_commit,
            tablespace: table.tablespace,
        };
        Ok(UtilityStatement::CreateTableAs(CreateTableAs {
            into,
            source,
            with_data,
            if_not_exists: table.if_not_exists,
            materialized_view,
            select_into: false,
            query_range,
        }))
    }

    fn parse_table_element(&mut self) -> PgResult<TableElement> {
        if self.at_table_constraint() {
            return Ok(TableElement::Constraint(self.parse_table_constraint()?));
        }
        if self.eat("like") {
            let source = self.parse_qualified_name()?;
            let mut options = Vec::new();
            while self.at_any(&["including", "excluding"]) {
                let including = self.expect_one_of(&["including", "excluding"])? == "including";
                options.push((self.parse_like_option()?, including));
            }
            return Ok(TableElement::Like(LikeClause { source, options }));
        }
        Ok(TableElement::Column(self.parse_column_def()?))
    }

    fn parse_like_option(&mut self) -> PgResult<LikeOption> {
        let word = self.expect_one_of(&[
            "comments",
            "compression",
            "constraints",
            "defaults",
            "generated",
            "identity",
            "indexes",
            "statistics",
            "storage",
            "all",
        ])?;
        Ok(match word {
            "comments" => LikeOption::Comments,
            "compression" => LikeOption::Compression,
            "constraints" => LikeOption::Constraints,
            "defaults" => LikeOption::Defaults,
            "generated" => LikeOption::Generated,
            "identity" => LikeOption::Identity,
            "indexes" => LikeOption::Indexes,
            "statistics" => LikeOption::Statistics,
            "storage" => LikeOption::Storage,
            _ => LikeOption::All,
        })
    }

    /// Parses a column definition: `name type [COMPRESSION x] constraints`.
    pub(super) fn parse_column_def(&mut self) -> PgResult<ColumnDef> {
        let name = self.parse_col_id()?;
        let pos = name.pos;
        let type_name = Some(self.parse_type_name()?);
        let has_storage = Behavior::ColumnStorageClause.is_enabled() && self.eat("storage");
        let storage = if has_storage { Some(self.parse_storage_mode()?) } else { None };
        let compression = if self.eat("compression") { Some(self.parse_compression_method()?) } else { None };
        let options = self.parse_foreign_options(false)?;
        let (collation, constraints) = self.parse_column_qualifiers()?;
        Ok(ColumnDef { name, type_name, storage, compression, options, collation, constraints, pos })
    }

    /// Parses the storage mode after STORAGE.
    pub(super) fn parse_storage_mode(&mut self) -> PgResult<Ident> {
        if Behavior::ColumnStorageClause.is_enabled() && self.at("default") {
            self.parse_col_label()
        } else {
            self.parse_col_id()
        }
    }

    /// Parses a compression method name or DEFAULT.
    pub(super) fn parse_compression_method(&mut self) -> PgResult<Ident> {
        if self.at("default") { self.parse_col_label() } else { self.parse_col_id() }
    }

    /// Parses the `(column WITH OPTIONS constraints, ...)` list of a typed table or a partition, if present.
    fn parse_typed_table_elements(&mut self) -> PgResult<Vec<TableElement>> {
        if !self.eat_token(&Token::LParen) {
            return Ok(Vec::new());
        }
        let list = self.parse_comma_list(|c| {
            if c.at_table_constraint() {
                return Ok(TableElement::Constraint(c.parse_table_constraint()?));
            }
            let name = c.parse_col_id()?;
            c.eat_phrase_if_started(&["with", "options"])?;
            let pos = name.pos;
            let (collation, constraints) = c.parse_column_qualifiers()?;
            let column = ColumnDef {
                name,
                type_name: None,
                storage: None,
                compression: None,
                options: Vec::new(),
                collation,
                constraints,
                pos,
            };
            Ok(TableElement::Column(column))
        })?;
        self.expect_rparen()?;
        Ok(list)
    }

    fn parse_partition_spec(&mut self) -> PgResult<PartitionSpec> {
        let strategy = self.parse_col_id()?;
        let pos = strategy.pos;
        self.expect_lparen()?;
        let keys = self.parse_comma_list(Self::parse_index_element)?;
        self.expect_rparen()?;
        Ok(PartitionSpec { strategy, keys, pos })
    }

    /// Parses a partition bound: `FOR VALUES ...` or DEFAULT.
    pub(super) fn parse_partition_bound(&mut self) -> PgResult<PartitionBound> {
        use PartitionBoundKind as Kind;
        let pos = self.pos();
        if self.eat("default") {
            return Ok(PartitionBound { kind: Kind::Default, pos });
        }
        self.expect_seq(&["for", "values"])?;
        let pos = self.pos();
        let kind = match self.expect_one_of(&["in", "from", "with"])? {
            "in" => Kind::In(self.parse_parenthesised_exprs()?),
            "from" => {
                let from = self.parse_parenthesised_exprs()?;
                self.expect("to")?;
                Kind::Range { from, to: self.parse_parenthesised_exprs()? }
            }
            _ => self.parse_hash_bound()?,
        };
        Ok(PartitionBound { kind, pos })
    }

    fn parse_parenthesised_exprs(&mut self) -> PgResult<Vec<Expr>> {
        self.expect_lparen()?;
        let list = self.parse_expr_list()?;
        self.expect_rparen()?;
        Ok(list)
    }

    /// Parses the MODULUS and REMAINDER of a hash partition, in either order.
    fn parse_hash_bound(&mut self) -> PgResult<PartitionBoundKind> {
        self.expect_lparen()?;
        let parts = self.parse_comma_list(|c| Ok((c.parse_non_reserved_word()?, c.parse_integer()?)))?;
        self.expect_rparen()?;
        let (mut modulus, mut remainder) = (None, None);
        for (name, value) in parts {
            let refuse = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(name.pos)));
            let slot = match name.as_str() {
                "modulus" => &mut modulus,
                "remainder" => &mut remainder,
                other => {
                    return refuse(format!("unrecognized hash partition bound specification \"{other}\""));
                }
            };
            if slot.replace(value).is_some() {
                return refuse(format!("{} for hash partition provided more than once", name.as_str()));
            }
        }
        let missing = |what: &str| {
            Err(PgError::new(code::SYNTAX_ERROR, format!("{what} for hash partition must be specified")))
        };
        match (modulus, remainder) {
            (Some(modulus), Some(remainder)) => Ok(PartitionBoundKind::Hash { modulus, remainder }),
            (None, _) => missing("modulus"),
            (_, None) => missing("remainder"),
        }
    }
}
