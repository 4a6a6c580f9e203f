//! Constraints of columns and tables.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses the COLLATE clause and constraints after a column's type (ColQualList).
    pub(super) fn parse_column_qualifiers(
        &mut self,
    ) -> PgResult<(Option<ObjectName>, Vec<ColumnConstraint>)> {
        self.parse_collation_and_constraints(false)
    }

    /// Parses the COLLATE clause and constraints of a column or a domain.
    pub(super) fn parse_collation_and_constraints(
        &mut self,
        of_domain: bool,
    ) -> PgResult<(Option<ObjectName>, Vec<ColumnConstraint>)> {
        let mut collation = None;
        let mut constraints: Vec<ColumnConstraint> = Vec::new();
        loop {
            let pos = self.pos();
            if self.eat("collate") {
                if collation.is_some() {
                    let error = PgError::new(code::SYNTAX_ERROR, "multiple COLLATE clauses not allowed");
                    return Err(error.at(Some(pos)));
                }
                collation = Some(self.parse_any_name()?);
                continue;
            }
            if of_domain {
                self.reject_domain_attribute()?;
            }
            if self.parse_column_constraint_attribute(&mut constraints)?
                || self.parse_column_enforcement(&mut constraints)?
            {
                continue;
            }
            let name = if self.eat("constraint") { Some(self.parse_col_id()?) } else { None };
            match self.parse_column_constraint_kind()? {
                Some(kind) => {
                    let no_inherit = matches!(kind, ColumnConstraintKind::NotNull)
                        && Behavior::NamedNotNull.is_enabled()
                        && self.eat_phrase_if_started(&["no", "inherit"])?;
                    let attributes = ConstraintAttributes { no_inherit, ..Default::default() };
                    constraints.push(ColumnConstraint { name, kind, attributes, pos });
                }
                None if self.at_any(&["not", "initially"]) => return self.fail_unexpected_nth(1),
                None if name.is_some() => return self.fail_unexpected(),
                None => return Ok((collation, constraints)),
            }
        }
    }

    fn reject_domain_attribute(&mut self) -> PgResult<()> {
        let pos = Behavior::DefinitionErrorPositions.is_enabled().then(|| self.pos());
        let (code, what) = if self.at("initially") || self.at_nth(usize::from(self.at("not")), "deferrable") {
            (code::FEATURE_NOT_SUPPORTED, "deferrability")
        } else if self.parse_enforced_option().is_some() {
            (code::INVALID_OBJECT_DEFINITION, "enforceability")
        } else {
            return Ok(());
        };
        Err(PgError::new(code, format!("specifying constraint {what} not supported for domains")).at(pos))
    }

    /// Parses DEFERRABLE or INITIALLY, if next, and applies it to the preceding foreign key, unique or primary key
    /// constraint.
    fn parse_column_constraint_attribute(&mut self, constraints: &mut [ColumnConstraint]) -> PgResult<bool> {
        let pos = self.pos();
        let clause = match self.peek_word() {
            Some("deferrable") => "DEFERRABLE",
            Some("not") if self.at_nth(1, "deferrable") => "NOT DEFERRABLE",
            Some("initially") if self.at_nth(1, "deferred") => "INITIALLY DEFERRED",
            Some("initially") if self.at_nth(1, "immediate") => "INITIALLY IMMEDIATE",
            _ => return Ok(false),
        };
        let refuse = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
        clause.split(' ').for_each(|_| self.advance());
        let target = constraints.last_mut().filter(|c| {
            use ColumnConstraintKind::*;
            matches!(c.kind, Unique(_) | PrimaryKey(_) | References(_))
        });
        let Some(target) = target else { return refuse(format!("misplaced {clause} clause")) };
        let attributes = &mut target.attributes;
        match clause {
            "DEFERRABLE" | "NOT DEFERRABLE" => {
                if attributes.deferrable.is_some() {
                    return refuse("multiple DEFERRABLE/NOT DEFERRABLE clauses not allowed".into());
                }
                attributes.deferrable = Some(clause == "DEFERRABLE");
            }
            _ => {
                if attributes.initially_deferred.is_some() {
                    return refuse("multiple INITIALLY IMMEDIATE/DEFERRED clauses not allowed".into());
                }
                let deferred = clause == "INITIALLY DEFERRED";
                attributes.initially_deferred = Some(deferred);
                if deferred && attributes.deferrable == Some(false) {
                    return refuse("constraint declared INITIALLY DEFERRED must be DEFERRABLE".into());
                }
                if deferred {
                    attributes.deferrable = Some(true);
                }
            }
        }
        Ok(true)
    }

    /// Parses ENFORCED (true) or NOT ENFORCED (false), if one is next.
    fn parse_enforced_option(&mut self) -> Option<bool> {
        if !Behavior::UnenforcedConstraints.is_enabled()
            || !self.at_nth(usize::from(self.at("not")), "enforced")
        {
            return None;
        }
        let enforced = !self.eat("not");
        self.advance();
        Some(enforced)
    }

    /// Parses ENFORCED or NOT ENFORCED and applies it to the preceding check or foreign key constraint.
    fn parse_column_enforcement(&mut self, constraints: &mut [ColumnConstraint]) -> PgResult<bool> {
        use ColumnConstraintKind as K;
        let pos = self.pos();
        let Some(enforced) = self.parse_enforced_option() else { return Ok(false) };
        let target = constraints.last_mut().filter(|c| matches!(c.kind, K::Check { .. } | K::References(_)));
        let message = match target.map(|target| target.attributes.enforced.replace(enforced)) {
            Some(None) => return Ok(true),
            Some(Some(_)) => "multiple ENFORCED/NOT ENFORCED clauses not allowed",
            None if enforced => "misplaced ENFORCED clause",
            None => "misplaced NOT ENFORCED clause",
        };
        Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)))
    }

    fn parse_column_constraint_kind(&mut self) -> PgResult<Option<ColumnConstraintKind>> {
        use ColumnConstraintKind as K;
        let kind = match self.peek_word() {
            Some("not") if self.at_nth(1, "null") => {
                self.advance();
                self.advance();
                K::NotNull
            }
            Some("null") => {
                self.advance();
                K::Null
            }
            Some("default") => {
                self.advance();
                K::Default(self.parse_restricted_expr()?)
            }
            Some("check") => {
                self.advance();
                self.expect_lparen()?;
                let expr = self.parse_expr()?;
                self.expect_rparen()?;
                K::Check { expr, no_inherit: self.eat_phrase_if_started(&["no", "inherit"])? }
            }
            Some("generated") => self.parse_generated_constraint()?,
            Some("unique") => {
                self.advance();
                let nulls_not_distinct = self.parse_nulls_not_distinct()?;
                K::Unique(IndexConstraint { nulls_not_distinct, ..self.parse_index_parameters()? })
            }
            Some("primary") => {
                self.advance();
                self.expect("key")?;
                K::PrimaryKey(self.parse_index_parameters()?)
            }
            Some("references") => K::References(self.parse_references(false)?),
            _ => return Ok(None),
        };
        Ok(Some(kind))
    }

    fn parse_generated_constraint(&mut self) -> PgResult<ColumnConstraintKind> {
        self.expect("generated")?;
        let pos = self.pos();
        let always = self.parse_always_or_by_default()?;
        self.expect("as")?;
        if self.eat("identity") {
            let options = self.parse_parenthesized_sequence_options()?;
            return Ok(ColumnConstraintKind::Identity { always, options });
        }
        self.expect_lparen()?;
        let expr = self.parse_expr()?;
        self.expect_rparen()?;
        let stored = match Behavior::VirtualColumns.is_enabled() {
            true => !self.eat("virtual") && self.eat("stored"),
            false => self.expect("stored").map(|()| true)?,
        };
        if !always {
            let message = "for a generated column, GENERATED ALWAYS must be specified";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
        }
        Ok(ColumnConstraintKind::Generated { expr, stored })
    }

    /// Parses ALWAYS or BY DEFAULT after GENERATED. Returns true for ALWAYS.
    pub(super) fn parse_always_or_by_default(&mut self) -> PgResult<bool> {
        let always = self.expect_one_of(&["always", "by"])? == "always";
        if !always {
            self.expect("default")?;
        }
        Ok(always)
    }

    pub(super) fn parse_nulls_not_distinct(&mut self) -> PgResult<bool> {
        if !self.eat("nulls") {
            return Ok(false);
        }
        let not = self.eat("not");
        self.expect("distinct")?;
        Ok(not)
    }

    /// Parses a constraint's `WITH (...)` and `USING INDEX TABLESPACE` clauses.
    fn parse_index_parameters(&mut self) -> PgResult<IndexConstraint> {
        let options = match self.at("with") && *self.peek_nth(1) == Token::LParen {
            true => {
                self.advance();
                self.parse_definition_list()?
            }
            false => Vec::new(),
        };
        let tablespace = match self.eat_phrase_if_started(&["using", "index", "tablespace"])? {
            true => Some(self.parse_col_id()?),
            false => None,
        };
        Ok(IndexConstraint { options, tablespace, ..IndexConstraint::default() })
    }

    /// Parses the column list of a foreign key. Also returns whether the last column is marked PERIOD.
    fn parse_columns_and_period(&mut self) -> PgResult<(Vec<Ident>, bool)> {
        self.expect_lparen()?;
        let (mut columns, mut period) = (vec![self.parse_col_id()?], false);
        while !period && self.eat_token(&Token::Comma) {
            period = Behavior::TemporalKeys.is_enabled() && self.is_col_id_at_offset(1) && self.eat("period");
            columns.push(self.parse_col_id()?);
        }
        self.expect_rparen()?;
        Ok((columns, period))
    }

    /// Parses a foreign key's `REFERENCES table (columns)` clause, with its MATCH type and referential actions.
    fn parse_references(&mut self, allows_period: bool) -> PgResult<References> {
        self.expect("references")?;
        let table = self.parse_qualified_name()?;
        let (columns, to_period) = match allows_period && *self.peek() == Token::LParen {
            true => self.parse_columns_and_period()?,
            false => (self.parse_optional_column_list()?, false),
        };
        let mut references = References {
            table,
            columns,
            from_period: false,
            references_period: to_period,
            match_type: MatchType::Simple,
            on_update: ReferentialAction::NoAction,
            on_delete: ReferentialAction::NoAction,
            on_delete_columns: Vec::new(),
        };
        let match_pos = self.pos();
        if self.eat("match") {
            references.match_type = match self.expect_one_of(&["full", "partial", "simple"])? {
                "full" => MatchType::Full,
                "simple" => MatchType::Simple,
                _ => {
                    let error =
                        PgError::new(code::FEATURE_NOT_SUPPORTED, "MATCH PARTIAL not yet implemented");
                    return Err(error.at(Some(match_pos)));
                }
            };
        }
        let (mut seen_update, mut seen_delete) = (false, false);
        while self.at("on") {
            let pos = self.pos();
            self.advance();
            let on_update = match self.expect_one_of(&["update", "delete"])? {
                "update" if !seen_update => true,
                "delete" if !seen_delete => false,
                _ => {
                    self.step_back();
                    return self.fail_unexpected();
                }
            };
            let (action, columns) = self.parse_referential_action()?;
            if on_update {
                seen_update = true;
                references.on_update = action;
                if !columns.is_empty() {
                    let message = "a column list with SET NULL is only supported for ON DELETE actions";
                    let message = match action {
                        ReferentialAction::SetDefault => message.replace("SET NULL", "SET DEFAULT"),
                        _ => message.to_string(),
                    };
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(pos)));
                }
            } else {
                seen_delete = true;
                references.on_delete = action;
                references.on_delete_columns = columns;
            }
        }
        Ok(references)
    }

    fn parse_referential_action(&mut self) -> PgResult<(ReferentialAction, Vec<Ident>)> {
        let action = match self.expect_one_of(&["no", "restrict", "cascade", "set"])? {
            "no" => {
                self.expect("action")?;
                ReferentialAction::NoAction
            }
            "restrict" => ReferentialAction::Restrict,
            "cascade" => ReferentialAction::Cascade,
            _ => {
                let action = match self.expect_one_of(&["null", "default"])? {
                    "null" => ReferentialAction::SetNull,
                    _ => ReferentialAction::SetDefault,
                };
                return Ok((action, self.parse_optional_column_list()?));
            }
        };
        Ok((action, Vec::new()))
    }

    pub(super) fn at_table_constraint(&self) -> bool {
        match self.peek_word() {
            Some("constraint" | "check" | "unique" | "primary" | "foreign") => true,
            Some("not") => Behavior::NamedNotNull.is_enabled(),
            Some("exclude") => *self.peek_nth(1) == Token::LParen || self.at_nth(1, "using"),
            _ => false,
        }
    }

    /// Parses a table constraint.
    pub(super) fn parse_table_constraint(&mut self) -> PgResult<TableConstraint> {
        use TableConstraintKind as K;
        let pos = self.pos();
        let name = if self.eat("constraint") { Some(self.parse_col_id()?) } else { None };
        let word =
            match Behavior::NamedNotNull.is_enabled() && self.eat_phrase_if_started(&["not", "null"])? {
                true => "not",
                false => self.expect_one_of(&["check", "unique", "primary", "foreign", "exclude"])?,
            };
        let kind = match word {
            "not" => K::NotNull { column: self.parse_col_id()? },
            "check" => {
                self.expect_lparen()?;
                let expr = self.parse_expr()?;
                self.expect_rparen()?;
                K::Check { expr }
            }
            "unique" => {
                let nulls_not_distinct = self.parse_nulls_not_distinct()?;
                let (columns, index) = self.parse_key_columns()?;
                K::Unique { columns, index: IndexConstraint { nulls_not_distinct, ..index } }
            }
            "primary" => {
                self.expect("key")?;
                let (columns, index) = self.parse_key_columns()?;
                K::PrimaryKey { columns, index }
            }
            "foreign" => {
                self.expect("key")?;
                let (columns, from_period) = self.parse_columns_and_period()?;
                K::ForeignKey {
                    columns,
                    references: References { from_period, ..self.parse_references(true)? },
                }
            }
            _ => self.parse_exclusion_constraint()?,
        };
        let attributes = match kind {
            K::NotNull { .. } => self.parse_allowed_attributes("NOT NULL", &["NOT VALID", "NO INHERIT"]),
            K::Check { .. } => self
                .parse_allowed_attributes("CHECK", &["NOT VALID", "NO INHERIT", "ENFORCED", "NOT ENFORCED"]),
            K::Unique { .. } => self.parse_allowed_attributes("UNIQUE", &["DEFERRABLE"]),
            K::PrimaryKey { .. } => self.parse_allowed_attributes("PRIMARY KEY", &["DEFERRABLE"]),
            K::ForeignKey { .. } => self.parse_allowed_attributes(
                "FOREIGN KEY",
                &["DEFERRABLE", "NOT VALID", "ENFORCED", "NOT ENFORCED"],
            ),
            K::Exclude { .. } => self.parse_allowed_attributes("EXCLUDE", &["DEFERRABLE"]),
        }?;
        Ok(TableConstraint { name, kind, attributes, pos })
    }

    /// Parses the constraint of ALTER DOMAIN ... ADD.
    pub(super) fn parse_domain_constraint(&mut self) -> PgResult<AlterDomainCommand> {
        if !Behavior::NamedNotNull.is_enabled() {
            return self.parse_table_constraint().map(AlterDomainCommand::AddConstraint);
        }
        let pos = self.pos();
        let name = if self.eat("constraint") { Some(self.parse_col_id()?) } else { None };
        if self.eat_phrase_if_started(&["not", "null"])? {
            self.parse_allowed_attributes("NOT NULL", &[])?;
            return Ok(AlterDomainCommand::AddNotNull(name));
        }
        self.expect("check")?;
        self.expect_lparen()?;
        let kind = TableConstraintKind::Check { expr: self.parse_expr()? };
        self.expect_rparen()?;
        let attributes = self.parse_allowed_attributes("CHECK", &["NOT VALID", "NO INHERIT"])?;
        Ok(AlterDomainCommand::AddConstraint(TableConstraint { name, kind, attributes, pos }))
    }

    /// Parses the attributes of a constraint trigger.
    pub(super) fn parse_trigger_attributes(&mut self) -> PgResult<ConstraintAttributes> {
        match Behavior::CheckedTriggerAttributes.is_enabled() {
            true => self.parse_allowed_attributes("TRIGGER", &["DEFERRABLE"]),
            false => self.parse_constraint_attributes(),
        }
    }

    /// Parses constraint attributes, and rejects those that are not in `allowed`.
    fn parse_allowed_attributes(&mut self, kind: &str, allowed: &[&str]) -> PgResult<ConstraintAttributes> {
        let position = Behavior::ConstraintAttributePositions.is_enabled().then_some(self.pos());
        let found = self.parse_constraint_attributes()?;
        let marks = [
            ("DEFERRABLE", found.deferrable == Some(true)),
            ("NOT VALID", found.not_valid),
            ("NO INHERIT", found.no_inherit),
            ("NOT ENFORCED", found.enforced == Some(false)),
            ("ENFORCED", found.enforced == Some(true)),
        ];
        let Some((mark, _)) = marks.iter().find(|(mark, is_set)| *is_set && !allowed.contains(mark)) else {
            return Ok(found);
        };
        let message = format!("{kind} constraints cannot be marked {mark}");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(position))
    }

    /// Parses the key of a UNIQUE or PRIMARY KEY constraint: `(columns) INCLUDE ...` or `USING INDEX name`.
    fn parse_key_columns(&mut self) -> PgResult<(Vec<Ident>, IndexConstraint)> {
        if self.eat_phrase_if_started(&["using", "index"])? {
            let existing_index = Some(self.parse_col_id()?);
            return Ok((Vec::new(), IndexConstraint { existing_index, ..IndexConstraint::default() }));
        }
        self.expect_lparen()?;
        let columns = self.parse_comma_list(Self::parse_col_id)?;
        let without_overlaps =
            Behavior::TemporalKeys.is_enabled() && self.eat_phrase_if_started(&["without", "overlaps"])?;
        self.expect_rparen()?;
        let include = if self.eat("include") { self.parse_column_list()? } else { Vec::new() };
        Ok((columns, IndexConstraint { include, without_overlaps, ..self.parse_index_parameters()? }))
    }

    fn parse_exclusion_constraint(&mut self) -> PgResult<TableConstraintKind> {
        let method = if self.eat("using") { Some(self.parse_col_id()?) } else { None };
        self.expect_lparen()?;
        let elements = self.parse_comma_list(|c| {
            let element = c.parse_index_element()?;
            c.expect("with")?;
            let op = match c.eat("operator") {
                true => {
                    c.expect_lparen()?;
                    let op = c.parse_any_operator()?;
                    c.expect_rparen()?;
                    op
                }
                false => c.parse_any_operator()?,
            };
            Ok((element, op))
        })?;
        self.expect_rparen()?;
        let include = if self.eat("include") { self.parse_column_list()? } else { Vec::new() };
        let index = IndexConstraint { include, ..self.parse_index_parameters()? };
        let where_clause = match self.eat("where") {
            true => {
                self.expect_lparen()?;
                let expr = self.parse_expr()?;
                self.expect_rparen()?;
                Some(expr)
            }
            false => None,
        };
        Ok(TableConstraintKind::Exclude { method, elements, index, where_clause })
    }

    /// Parses any number of the constraint attributes DEFERRABLE, INITIALLY, NOT VALID, NO INHERIT and ENFORCED.
    pub(super) fn parse_constraint_attributes(&mut self) -> PgResult<ConstraintAttributes> {
        let mut found = ConstraintAttributes::default();
        loop {
            let pos = self.pos();
            let before = found;
            if let Some(enforced) = self.parse_enforced_option() {
                found.enforced = Some(enforced);
            } else if self.eat("deferrable") {
                found.deferrable = Some(true);
            } else if self.eat("not") {
                match self.expect_one_of(&["deferrable", "valid"])? {
                    "valid" => found.not_valid = true,
                    _ => found.deferrable = Some(false),
                }
            } else if self.eat("initially") {
                found.initially_deferred =
                    Some(self.expect_one_of(&["immediate", "deferred"])? == "deferred");
            } else if self.eat_phrase_if_started(&["no", "inherit"])? {
                found.no_inherit = true;
            } else {
                break;
            }
            let refuse = |message: &str| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
            let flips = |old: Option<bool>, new: Option<bool>| old.is_some() && old != new;
            if found.initially_deferred == Some(true) && found.deferrable == Some(false) {
                return refuse("constraint declared INITIALLY DEFERRED must be DEFERRABLE");
            }
            if flips(before.deferrable, found.deferrable)
                || flips(before.enforced, found.enforced)
                || flips(before.initially_deferred, found.initially_deferred)
            {
                return refuse("conflicting constraint properties");
            }
        }
        if found.initially_deferred == Some(true) {
            found.deferrable = Some(true);
        }
        Ok(found)
    }
}
