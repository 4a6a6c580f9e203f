//! Basic regular expressions, as in `sed`: operators are escaped, and there is no alternation.

use crate::regex::parse::{
    BAD_BACKREF_MSG, BAD_ESCAPE_MSG, BAD_PARENS_MSG, BAD_QUANTIFIER_MSG, Parser, invalid_regex_error,
};
use crate::regex::syntax_tree::{Greediness, Node, NodeId};
use redoubt_error::PgResult;
use regex_syntax::hir::Look;

impl Parser {
    /// Parses a sequence of atoms in basic syntax, up to the end of the pattern or the `\)` that closes a group.
    pub(crate) fn parse_basic_branch(&mut self, in_group: bool) -> PgResult<NodeId> {
        let mut parts = Vec::new();
        // A star at the beginning, or after an anchor there, is an ordinary character.
        let mut may_repeat = false;
        let mut is_start = true;
        let mut is_closed = false;
        loop {
            self.check_size_and_interrupts()?;
            self.skip_ignored();
            let Some(c) = self.peek() else { break };
            self.position += 1;
            if c == '\\' && self.eat(')') {
                is_closed = true;
                break;
            }
            let (atom, is_constraint) = self.parse_basic_atom(c, is_start, may_repeat)?;
            is_start = false;
            may_repeat = c != '^' || !is_constraint;
            parts.push(atom);
            if is_constraint {
                continue;
            }
            if let Some(repeated) = self.parse_basic_quantifier(atom)? {
                let at = parts.len() - 1;
                parts[at] = repeated;
            } else {
                parts.pop();
            }
        }
        if is_closed != in_group {
            return Err(invalid_regex_error(BAD_PARENS_MSG));
        }
        Ok(match parts[..] {
            [] => self.tree.push(Node::Empty),
            [part] => part,
            _ => self.tree.push(Node::Concat(parts)),
        })
    }

    /// Parses one atom in basic syntax. Also returns whether it is a zero-width constraint such as `^`, which cannot be
    /// repeated.
    fn parse_basic_atom(&mut self, c: char, is_start: bool, may_repeat: bool) -> PgResult<(NodeId, bool)> {
        let look = |parser: &mut Self, look| Ok((parser.tree.push(Node::Assertion(look)), true));
        let id = match c {
            '*' if may_repeat => return Err(invalid_regex_error(BAD_QUANTIFIER_MSG)),
            '[' if self.eat_str("[:<:]]") => return look(self, Look::WordStartAscii),
            '[' if self.eat_str("[:>:]]") => return look(self, Look::WordEndAscii),
            '[' => {
                let class = self.parse_bracket_expression()?;
                self.tree.push(Node::Class(class))
            }
            '.' => {
                let class = self.any_char_class();
                self.tree.push(Node::Class(class))
            }
            '^' if is_start => {
                let kind = self.line_start_assertion();
                return look(self, kind);
            }
            '$' => {
                self.skip_ignored();
                if self.peek().is_none() || self.chars[self.position..].starts_with(&['\\', ')']) {
                    let kind = self.line_end_assertion();
                    return look(self, kind);
                }
                self.char_node('$')
            }
            '\\' => {
                let Some(c) = self.peek() else { return Err(invalid_regex_error(BAD_ESCAPE_MSG)) };
                self.position += 1;
                match c {
                    '{' => return Err(invalid_regex_error(BAD_QUANTIFIER_MSG)),
                    '(' => self.parse_nested(|parser| {
                        parser.parse_capturing_group(|parser| parser.parse_basic_branch(true))
                    })?,
                    '<' => return look(self, Look::WordStartAscii),
                    '>' => return look(self, Look::WordEndAscii),
                    '1'..='9' => {
                        let group = c as usize - '0' as usize;
                        if !self.is_group_closed(group) {
                            return Err(invalid_regex_error(BAD_BACKREF_MSG));
                        }
                        self.tree.push(Node::BackReference(group))
                    }
                    c => self.char_node(c),
                }
            }
            c => self.char_node(c),
        };
        Ok((id, false))
    }

    /// Parses an optional `*` or `\{m,n\}` after an atom. Returns `None` if the atom is repeated exactly zero times.
    fn parse_basic_quantifier(&mut self, atom: NodeId) -> PgResult<Option<NodeId>> {
        self.skip_ignored();
        let (min, max, preference) = if self.eat('*') {
            (0, None, Greediness::Greedy)
        } else if self.eat_str("\\{") {
            let (min, max, may_prefer) = self.parse_repeat_bound()?;
            (min, max, if may_prefer { Greediness::Greedy } else { Greediness::None })
        } else {
            return Ok(Some(atom));
        };
        Ok(self.make_repetition(atom, min, max, preference))
    }
}
