//! The commands of ALTER TABLE (alter_table_cmd).

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses the commands of ALTER TABLE: a list of one or more, or a single ATTACH or DETACH PARTITION.
    pub(super) fn parse_alter_table_commands(&mut self) -> PgResult<Vec<AlterTableCommand>> {
        if self.eat_phrase_if_started(&["attach", "partition"])? {
            let partition = self.parse_qualified_name()?;
            // ALTER INDEX ... ATTACH PARTITION has no bound.
            let bound = match self.at_any(&["for", "default"]) {
                true => Some(self.parse_partition_bound()?),
                false => None,
            };
            return Ok(vec![AlterTableCommand::AttachPartition { partition, bound }]);
        }
        if self.eat_phrase_if_started(&["detach", "partition"])? {
            let partition = self.parse_qualified_name()?;
            let concurrently = self.eat("concurrently");
            let finalize = !concurrently && self.eat("finalize");
            return Ok(vec![AlterTableCommand::DetachPartition { partition, concurrently, finalize }]);
        }
        self.parse_comma_list(Self::parse_alter_table_command)
    }

    fn parse_alter_table_command(&mut self) -> PgResult<AlterTableCommand> {
        use AlterTableCommand as C;
        if self.at("options") {
            return Ok(C::ForeignOptions { column: None, options: self.parse_foreign_options(true)? });
        }
        let word = self.expect_one_of(&[
            "add", "alter", "drop", "set", "reset", "validate", "owner", "cluster", "inherit", "no", "of",
            "not", "replica", "enable", "disable", "force",
        ])?;
        Ok(match word {
            "add" => return self.parse_alter_table_add(),
            "alter" => return self.parse_alter_column_or_constraint(),
            "drop" => return self.parse_alter_table_drop(),
            "set" => return self.parse_alter_table_set(),
            "enable" | "disable" => return self.parse_enable_or_disable(word == "enable"),
            "reset" => C::ResetOptions(self.parse_reloptions()?),
            "validate" => {
                self.expect("constraint")?;
                C::ValidateConstraint { name: self.parse_col_id()? }
            }
            "owner" => {
                self.expect("to")?;
                C::OwnerTo(self.parse_role_spec()?)
            }
            "cluster" => {
                self.expect("on")?;
                C::ClusterOn { index: self.parse_col_id()? }
            }
            "inherit" => C::Inherit(self.parse_qualified_name()?),
            "no" => match self.expect_one_of(&["inherit", "force"])? {
                "inherit" => C::NoInherit(self.parse_qualified_name()?),
                _ => {
                    self.expect_seq(&["row", "level", "security"])?;
                    C::ForceRowSecurity { force: false }
                }
            },
            "force" => {
                self.expect_seq(&["row", "level", "security"])?;
                C::ForceRowSecurity { force: true }
            }
            "of" => C::OfType(TypeName::from_name(self.parse_any_name()?, Vec::new())),
            "not" => {
                self.expect("of")?;
                C::NotOf
            }
            _ => {
                self.expect("identity")?;
                C::ReplicaIdentity(match self.expect_one_of(&["default", "full", "nothing", "using"])? {
                    "default" => ReplicaIdentity::Default,
                    "full" => ReplicaIdentity::Full,
                    "nothing" => ReplicaIdentity::Nothing,
                    _ => {
                        self.expect("index")?;
                        ReplicaIdentity::Index(self.parse_col_id()?)
                    }
                })
            }
        })
    }

    fn parse_alter_table_add(&mut self) -> PgResult<AlterTableCommand> {
        if self.at_table_constraint() {
            return Ok(AlterTableCommand::AddConstraint(self.parse_table_constraint()?));
        }
        self.eat("column");
        let if_not_exists = self.parse_if_not_exists()?;
        Ok(AlterTableCommand::AddColumn { if_not_exists, column: self.parse_column_def()? })
    }

    fn parse_alter_table_drop(&mut self) -> PgResult<AlterTableCommand> {
        if self.eat("constraint") {
            let if_exists = self.parse_if_exists()?;
            let name = self.parse_col_id()?;
            return Ok(AlterTableCommand::DropConstraint {
                name,
                if_exists,
                behavior: self.parse_drop_behavior(),
            });
        }
        self.eat("column");
        let if_exists = self.parse_if_exists()?;
        let name = self.parse_col_id()?;
        Ok(AlterTableCommand::DropColumn { if_exists, name, behavior: self.parse_drop_behavior() })
    }

    fn parse_alter_table_set(&mut self) -> PgResult<AlterTableCommand> {
        use AlterTableCommand as C;
        if *self.peek() == Token::LParen {
            return Ok(C::SetOptions(self.parse_reloptions()?));
        }
        Ok(match self.expect_one_of(&["tablespace", "without", "logged", "unlogged", "access"])? {
            "tablespace" => C::SetTablespace(self.parse_col_id()?),
            "logged" => C::SetLogged,
            "unlogged" => C::SetUnlogged,
            "access" => {
                self.expect("method")?;
                let is_default = Behavior::DefaultAccessMethod.is_enabled() && self.eat("default");
                C::SetAccessMethod(if is_default { None } else { Some(self.parse_col_id()?) })
            }
            _ => match self.expect_one_of(&["oids", "cluster"])? {
                "oids" => C::SetWithoutOids,
                _ => C::SetWithoutCluster,
            },
        })
    }

    fn parse_alter_column_or_constraint(&mut self) -> PgResult<AlterTableCommand> {
        use AlterTableCommand as C;
        if self.eat("constraint") {
            return self.parse_alter_constraint();
        }
        self.eat("column");
        if let Token::Number(..) = self.peek() {
            let pos = self.pos();
            let number = self.parse_integer()?;
            self.expect_seq(&["set", "statistics"])?;
            let target = self.parse_statistics_target()?;
            if !(1..=i32::from(i16::MAX)).contains(&number) {
                let message = format!("column number must be in range from 1 to {}", i16::MAX);
                return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(pos)));
            }
            return Ok(C::SetStatistics { name: None, number: Some(number), target });
        }
        let name = self.parse_col_id()?;
        if self.at("options") {
            return Ok(C::ForeignOptions { column: Some(name), options: self.parse_foreign_options(true)? });
        }
        match self.expect_one_of(&["set", "drop", "reset", "type", "add", "restart"])? {
            "set" => self.parse_alter_column_set(name),
            "drop" => Ok(match self.expect_one_of(&["default", "not", "identity", "expression"])? {
                "default" => C::DropDefault { name },
                "not" => {
                    self.expect("null")?;
                    C::DropNotNull { name }
                }
                "identity" => C::DropIdentity { name, if_exists: self.parse_if_exists()? },
                _ => C::DropExpression { name, if_exists: self.parse_if_exists()? },
            }),
            "reset" => Ok(C::ResetColumnOptions { name, options: self.parse_reloptions()? }),
            "add" => {
                self.expect("generated")?;
                let always = self.parse_always_or_by_default()?;
                self.expect_seq(&["as", "identity"])?;
                let options = self.parse_parenthesized_sequence_options()?;
                Ok(C::AddIdentity { name, always, options })
            }
            "restart" => {
                self.step_back();
                self.parse_alter_identity(name)
            }
            _ => self.parse_alter_column_type(name),
        }
    }

    fn parse_alter_column_set(&mut self, name: Ident) -> PgResult<AlterTableCommand> {
        use AlterTableCommand as C;
        if *self.peek() == Token::LParen {
            return Ok(C::SetColumnOptions { name, options: self.parse_reloptions()? });
        }
        if Behavior::VirtualColumns.is_enabled() && self.eat("expression") {
            self.expect("as")?;
            self.expect_lparen()?;
            let expr = self.parse_expr()?;
            return self.expect_rparen().map(|()| C::SetExpression { name, expr });
        }
        let is_identity = self.at_any(&[
            "generated",
            "as",
            "cache",
            "cycle",
            "no",
            "increment",
            "maxvalue",
            "minvalue",
            "owned",
            "sequence",
            "start",
            "restart",
        ]);
        if is_identity {
            self.step_back();
            return self.parse_alter_identity(name);
        }
        Ok(match self.expect_one_of(&["default", "not", "statistics", "storage", "compression", "data"])? {
            "default" => C::SetDefault { name, expr: self.parse_expr()? },
            "not" => {
                self.expect("null")?;
                C::SetNotNull { name }
            }
            "statistics" => {
                C::SetStatistics { name: Some(name), number: None, target: self.parse_statistics_target()? }
            }
            "storage" => C::SetStorage { name, storage: self.parse_storage_mode()? },
            "compression" => C::SetCompression { name, method: self.parse_compression_method()? },
            _ => {
                self.expect("type")?;
                return self.parse_alter_column_type(name);
            }
        })
    }

    /// Parses the target after SET STATISTICS. DEFAULT is returned as -1.
    pub(super) fn parse_statistics_target(&mut self) -> PgResult<i32> {
        if Behavior::DefaultStatisticsTarget.is_enabled() && self.eat("default") {
            Ok(-1)
        } else {
            self.parse_signed_integer()
        }
    }

    fn parse_alter_constraint(&mut self) -> PgResult<AlterTableCommand> {
        let name = self.parse_col_id()?;
        let (pos, inherit) = (self.pos(), Behavior::NamedNotNull.is_enabled() && self.eat("inherit"));
        let attributes = if inherit { Default::default() } else { self.parse_constraint_attributes()? };
        if attributes.not_valid && Behavior::AlterConstraintNotValidError.is_enabled() {
            let message = "constraints cannot be altered to be NOT VALID";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(pos)));
        }
        Ok(AlterTableCommand::AlterConstraint { name, inherit, attributes })
    }

    /// Parses the rest of ALTER COLUMN ... TYPE.
    fn parse_alter_column_type(&mut self, name: Ident) -> PgResult<AlterTableCommand> {
        let type_name = self.parse_type_name()?;
        let collation = if self.eat("collate") { Some(self.parse_any_name()?) } else { None };
        let using = if self.eat("using") { Some(self.parse_expr()?) } else { None };
        Ok(AlterTableCommand::AlterType { name, type_name, collation, using })
    }

    /// Parses the SET GENERATED, SET sequence option and RESTART actions on an identity column.
    fn parse_alter_identity(&mut self, name: Ident) -> PgResult<AlterTableCommand> {
        let (mut always, mut options) = (None, Vec::new());
        while self.at_any(&["set", "restart"]) {
            if self.at("restart") {
                options.push(self.parse_sequence_option()?);
                continue;
            }
            self.advance();
            if self.eat("generated") {
                always = Some(self.parse_always_or_by_default()?);
            } else {
                options.push(self.parse_sequence_option()?);
            }
        }
        Ok(AlterTableCommand::SetIdentity { name, always, options })
    }

    /// Parses the optional ALWAYS or REPLICA after ENABLE, and returns the resulting state.
    pub(super) fn parse_trigger_state(&mut self, enable: bool) -> TriggerState {
        match enable {
            false => TriggerState::Disabled,
            true if self.eat("always") => TriggerState::Always,
            true if self.eat("replica") => TriggerState::Replica,
            true => TriggerState::Enabled,
        }
    }

    fn parse_enable_or_disable(&mut self, enable: bool) -> PgResult<AlterTableCommand> {
        use AlterTableCommand as C;
        if self.eat("row") {
            self.expect_seq(&["level", "security"])?;
            return Ok(C::RowSecurity { enable });
        }
        let state = self.parse_trigger_state(enable);
        if self.expect_one_of(&["trigger", "rule"])? == "rule" {
            return Ok(C::SetRuleState { name: self.parse_col_id()?, state });
        }
        let plain = matches!(state, TriggerState::Enabled | TriggerState::Disabled);
        let name = if plain && self.eat("all") {
            TriggerTarget::All
        } else if plain && self.eat("user") {
            TriggerTarget::User
        } else {
            TriggerTarget::Named(self.parse_col_id()?)
        };
        Ok(C::SetTriggerState { name, state })
    }
}
