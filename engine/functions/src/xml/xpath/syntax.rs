//! The grammar of XPath 1.0.

use crate::xml::parse::{is_name, is_name_char};
use crate::xml::tree::Kind;
use redoubt_error::{PgError, PgResult, code};

const MAX_NESTING: usize = 200;
/// The binary operators, grouped by increasing precedence. Unary minus has a precedence between those of the last two
/// groups.
const OPERATORS: [&[&str]; 7] =
    [&["or"], &["and"], &["=", "!="], &["<=", "<", ">=", ">"], &["+", "-"], &["*", "div", "mod"], &["|"]];

pub(in crate::xml) enum Expr {
    Root,
    ContextNode,
    Number(f64),
    Text(String),
    Call(String, Vec<Expr>),
    /// A left-associative chain of operators of the same precedence.
    Chain(Box<Expr>, Vec<(&'static str, Expr)>),
    /// A path: its starting expression, the predicates on that, and the steps that follow.
    Path(Box<Expr>, Vec<Expr>, Vec<Step>),
}

pub(in crate::xml) struct Step {
    pub axis: Axis,
    pub kind: Option<Kind>,
    /// The namespace prefix of the name test. An empty prefix matches names in no namespace.
    pub prefix: Option<String>,
    pub name: Option<String>,
    pub predicates: Vec<Expr>,
}

#[derive(Clone, Copy)]
pub(in crate::xml) enum Axis {
    Ancestor,
    AncestorOrSelf,
    Attribute,
    Child,
    Descendant,
    DescendantOrSelf,
    Following,
    FollowingSibling,
    Namespace,
    Parent,
    Preceding,
    PrecedingSibling,
    Itself,
}

const AXES: [(&str, Axis); 13] = [
    ("ancestor", Axis::Ancestor),
    ("ancestor-or-self", Axis::AncestorOrSelf),
    ("attribute", Axis::Attribute),
    ("child", Axis::Child),
    ("descendant", Axis::Descendant),
    ("descendant-or-self", Axis::DescendantOrSelf),
    ("following", Axis::Following),
    ("following-sibling", Axis::FollowingSibling),
    ("namespace", Axis::Namespace),
    ("parent", Axis::Parent),
    ("preceding", Axis::Preceding),
    ("preceding-sibling", Axis::PrecedingSibling),
    ("self", Axis::Itself),
];

const NODE_TYPES: [(&str, Option<Kind>); 4] = [
    ("node", None),
    ("text", Some(Kind::Text)),
    ("comment", Some(Kind::Comment)),
    ("processing-instruction", Some(Kind::ProcessingInstruction)),
];

pub(in crate::xml) fn parse(text: &str) -> PgResult<Expr> {
    crate::memory::check_allocation(text.len().saturating_mul(size_of::<Step>()))?;
    let mut parser = Parser { rest: text.trim_ascii_start(), depth: 0 };
    let expr = parser.parse_operator_chain(0).filter(|_| parser.rest.is_empty());
    let detail = if parser.depth > MAX_NESTING { "Recursion limit exceeded" } else { "Invalid expression" };
    expr.ok_or_else(|| PgError::new(code::SYNTAX_ERROR, "invalid XPath expression").detail(detail))
}

fn any_node_step(axis: Axis) -> Step {
    Step { axis, kind: None, prefix: None, name: None, predicates: Vec::new() }
}

#[derive(Clone, Copy)]
struct Parser<'t> {
    /// The remaining input, which never starts with whitespace.
    rest: &'t str,
    depth: usize,
}

impl<'t> Parser<'t> {
    fn take(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest.trim_ascii_start();
        taken
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest.starts_with(token) && !self.take(token.len()).is_empty()
    }

    fn parse_name(&mut self) -> Option<&'t str> {
        let name = self.rest.split(|c| c == ':' || !is_name_char(c)).next()?;
        is_name(name).then(|| self.take(name.len()))
    }

    /// Parses a name if `token` follows it, and then consumes both.
    fn parse_name_followed_by(&mut self, token: &str) -> Option<&'t str> {
        let mut ahead = *self;
        ahead.parse_name().filter(|_| ahead.eat(token)).inspect(|_| *self = ahead)
    }

    fn parse_literal(&mut self) -> Option<String> {
        let quote = self.rest.chars().next().filter(|c| matches!(c, '"' | '\''))?;
        let bytes = self.rest[1..].find(quote)?;
        Some(self.take(bytes + 2)[1..=bytes].into())
    }

    #[recursive::recursive]
    fn parse_nested_expr(&mut self, level: usize) -> Option<Expr> {
        self.depth += 1;
        if self.depth > MAX_NESTING {
            None
        } else {
            self.parse_operator_chain(level).inspect(|_| self.depth -= 1)
        }
    }

    fn parse_operator_chain(&mut self, level: usize) -> Option<Expr> {
        let Some(operators) = OPERATORS.get(level) else { return self.parse_path() };
        if level + 1 == OPERATORS.len() && self.eat("-") {
            return Some(Expr::Chain(Expr::Number(-1.0).into(), vec![("*", self.parse_nested_expr(level)?)]));
        }
        let (first, mut rest) = (self.parse_operator_chain(level + 1)?, Vec::new());
        while let Some(operator) = operators.iter().find(|operator| self.eat(operator)) {
            rest.push((*operator, self.parse_operator_chain(level + 1)?));
        }
        Some(if rest.is_empty() { first } else { Expr::Chain(first.into(), rest) })
    }

    fn parse_path(&mut self) -> Option<Expr> {
        let (start, mut steps) = (self.parse_path_start()?, Vec::new());
        if matches!(start, Expr::ContextNode) {
            steps.push(self.parse_step()?);
        }
        let predicates = self.parse_predicates()?;
        loop {
            if self.eat("//") {
                steps.push(any_node_step(Axis::DescendantOrSelf));
            } else if !self.eat("/") {
                break;
            }
            let has_step = self.rest.starts_with(['.', '@', '*']) || { *self }.parse_name().is_some();
            if !has_step && steps.is_empty() && matches!(start, Expr::Root) {
                break;
            }
            steps.push(self.parse_step()?);
        }
        Some(if steps.is_empty() && predicates.is_empty() {
            start
        } else {
            Expr::Path(start.into(), predicates, steps)
        })
    }

    fn parse_path_start(&mut self) -> Option<Expr> {
        if self.eat("(") {
            return self
                .parse_nested_expr(0)
                .filter(|_| self.eat(")"))
                .map(|inner| Expr::Chain(inner.into(), Vec::new()));
        }
        if let Some(text) = self.parse_literal() {
            return Some(Expr::Text(text));
        }
        let digits = self.rest.split(|c| !matches!(c, '0'..='9' | '.')).next()?;
        if let Ok(number) = digits.parse() {
            self.take(digits.len());
            return Some(Expr::Number(number));
        }
        let mut ahead = *self;
        let Some(name) =
            ahead.parse_name_followed_by("(").filter(|name| NODE_TYPES.iter().all(|known| known.0 != *name))
        else {
            return Some(if self.rest.starts_with('/') { Expr::Root } else { Expr::ContextNode });
        };
        *self = ahead;
        let mut args = Vec::new();
        while !self.eat(")") {
            (args.is_empty() || self.eat(",")).then_some(())?;
            args.push(self.parse_nested_expr(0)?);
        }
        Some(Expr::Call(name.into(), args))
    }

    fn parse_step(&mut self) -> Option<Step> {
        if self.eat("..") {
            return Some(any_node_step(Axis::Parent));
        } else if self.eat(".") {
            return Some(any_node_step(Axis::Itself));
        }
        let mut step = any_node_step(match self.parse_name_followed_by("::") {
            Some(name) => AXES.iter().find(|known| known.0 == name)?.1,
            None if self.eat("@") => Axis::Attribute,
            None => Axis::Child,
        });
        if let Some(name) = self.parse_name_followed_by("(") {
            step.kind = NODE_TYPES.iter().find(|known| known.0 == name)?.1;
            step.name =
                if step.kind == Some(Kind::ProcessingInstruction) { self.parse_literal() } else { None };
            self.eat(")").then_some(())?;
        } else {
            step.kind = Some(match step.axis {
                Axis::Attribute => Kind::Attribute,
                Axis::Namespace => Kind::Namespace,
                _ => Kind::Element,
            });
            step.prefix = self.parse_name_followed_by(":").map(String::from);
            if !self.eat("*") {
                step.name = Some(self.parse_name()?.into());
                step.prefix.get_or_insert_default();
            }
        }
        Some(Step { predicates: self.parse_predicates()?, ..step })
    }

    fn parse_predicates(&mut self) -> Option<Vec<Expr>> {
        let mut predicates = Vec::new();
        while self.eat("[") {
            predicates.push(self.parse_nested_expr(0).filter(|_| self.eat("]"))?);
        }
        Some(predicates)
    }
}
