//! Hint comments, which begin with `/*+`. The planner interprets their contents (`engine/plan/src/hints.rs`).

use crate::lexer::{lex, unquoted_word};
use crate::tree::{
    CopySource, CreateTableAsSource, DmlStatement, Statement, StatementKind, UtilityStatement,
};
use sqlparser::tokenizer::Token;
use std::ops::Range;
use std::sync::Arc;

/// A statement's first hint comment.
#[derive(Debug, PartialEq, Eq)]
pub struct HintComment {
    /// The text between `/*+` and `*/`.
    pub text: String,
    /// Whether the comment is at the start of its statement, preceded only by words, digits, commas and parentheses.
    pub is_leading: bool,
}

impl HintComment {
    /// Builds the hint from the byte range `comment` of `text`, in a statement that begins at `start`.
    pub(crate) fn new(text: &str, start: usize, comment: &Range<usize>) -> HintComment {
        let is_plain = |token: &Token| match token {
            Token::Number(digits, _) => digits.bytes().all(|byte| byte.is_ascii_digit()),
            Token::Comma | Token::LParen | Token::RParen => true,
            other => unquoted_word(other).is_some(),
        };
        let before = lex(&text[start..comment.start]).tokens;
        let mut own = before.iter().map(|token| &token.token).skip_while(|token| **token == Token::SemiColon);
        HintComment {
            text: text[comment.start + 3..comment.end - 2].to_string(),
            is_leading: own.all(is_plain),
        }
    }
}

/// Attaches to each statement the first hint comment inside it. A statement without one inherits the hint comment of
/// the first statement, if that comment is at the start of the first statement. The statements begin at byte `from` of
/// `text`.
#[cold]
pub(crate) fn attach_to_statements(
    statements: &mut [Statement],
    text: &str,
    from: usize,
    comments: &[Range<usize>],
) {
    let (mut start, mut shared) = (from, None);
    let count = statements.len();
    for (at, statement) in statements.iter_mut().enumerate() {
        let end = if at + 1 == count { text.len() } else { statement.text_range.end };
        let first = comments.get(comments.partition_point(|comment| comment.start < start));
        let own = first.filter(|comment| comment.start < end);
        let own = own.map(|comment| Arc::new(HintComment::new(text, start, comment)));
        if at == 0 {
            shared = own.clone().filter(|comment| comment.is_leading);
        }
        if let Some(slot) = statement.kind.hints_mut() {
            *slot = own.or_else(|| shared.clone());
        }
        start = end;
    }
}

impl StatementKind {
    /// Whether this is a plannable (non-utility) statement that has a hint comment.
    pub fn has_hints(&self) -> bool {
        match self {
            StatementKind::Query(query) => query.hints.is_some(),
            StatementKind::Insert(insert) => insert.hints.is_some(),
            StatementKind::Update(update) => update.hints.is_some(),
            StatementKind::Delete(delete) => delete.hints.is_some(),
            StatementKind::Merge(merge) => merge.hints.is_some(),
            StatementKind::Utility(_) => false,
        }
    }

    /// The `hints` field of the part of the statement that gets planned, such as the query inside EXPLAIN.
    fn hints_mut(&mut self) -> Option<&mut Option<Arc<HintComment>>> {
        match self {
            StatementKind::Query(query) => Some(&mut query.hints),
            StatementKind::Insert(insert) => Some(&mut insert.hints),
            StatementKind::Update(update) => Some(&mut update.hints),
            StatementKind::Delete(delete) => Some(&mut delete.hints),
            StatementKind::Merge(merge) => Some(&mut merge.hints),
            StatementKind::Utility(utility) => match &mut **utility {
                UtilityStatement::Explain(explain) => explain.statement.kind.hints_mut(),
                UtilityStatement::Prepare { statement, .. } => statement.kind.hints_mut(),
                UtilityStatement::DeclareCursor(declare) => Some(&mut declare.query.hints),
                UtilityStatement::CreateTableAs(create) => match &mut create.source {
                    CreateTableAsSource::Query(query) => Some(&mut query.hints),
                    CreateTableAsSource::Execute(_) => None,
                },
                UtilityStatement::Copy(copy) => match &mut copy.source {
                    CopySource::Query { statement } => statement.kind.hints_mut(),
                    CopySource::Relation { .. } => None,
                },
                _ => None,
            },
        }
    }
}

impl Statement {
    /// The byte range of the part of the statement that gets planned: a whole query, or the query inside EXPLAIN,
    /// PREPARE and similar statements.
    pub fn plannable_text_range(&self) -> Option<Range<usize>> {
        let StatementKind::Utility(utility) = &self.kind else { return Some(self.text_range.clone()) };
        match &**utility {
            UtilityStatement::Explain(explain) => explain.statement.plannable_text_range(),
            UtilityStatement::Prepare { statement, .. } => statement.plannable_text_range(),
            UtilityStatement::DeclareCursor(declare) => Some(declare.query_range.clone()),
            UtilityStatement::CreateTableAs(create) => {
                matches!(create.source, CreateTableAsSource::Query(_)).then(|| create.query_range.clone())
            }
            UtilityStatement::Copy(copy) => match &copy.source {
                CopySource::Query { statement } => statement.plannable_text_range(),
                CopySource::Relation { .. } => None,
            },
            _ => None,
        }
    }
}

impl DmlStatement {
    /// The statement's hint comment.
    pub fn hints(&self) -> Option<&Arc<HintComment>> {
        match self {
            DmlStatement::Select(query) => query.hints.as_ref(),
            DmlStatement::Insert(insert) => insert.hints.as_ref(),
            DmlStatement::Update(update) => update.hints.as_ref(),
            DmlStatement::Delete(delete) => delete.hints.as_ref(),
            DmlStatement::Merge(merge) => merge.hints.as_ref(),
            DmlStatement::Stored(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    fn check(text: &str, expected: &[Option<(&str, bool)>]) {
        let mut statements = crate::parse(text).expect(text);
        let found = statements.iter_mut().map(|statement| statement.kind.hints_mut()?.clone());
        let found = Vec::from_iter(found);
        let found = found.iter().map(|own| own.as_ref().map(|own| (own.text.as_str(), own.is_leading)));
        assert_eq!(Vec::from_iter(found), expected, "{text}");
    }

    #[test]
    fn a_statement_gets_its_first_hint_comment() {
        check("/*+a*/ /*+b*/ SELECT /*+c*/ 1", &[Some(("a", true))]);
        check("/* tag */ EXPLAIN (COSTS OFF) DELETE /*+*/ FROM t", &[Some(("", true))]);
        check("SELECT * FROM t /*+a*/;", &[Some(("a", false))]);
        check("SELECT '/*+a*/' /* /*+b*/ */ -- /*+c*/", &[None]);
        check("CREATE VIEW v AS SELECT /*+a*/ 1", &[None]);
        check("SELECT 1; PREPARE p AS SELECT /*+a*/ 2; SELECT 3", &[None, Some(("a", true)), None]);
        check(
            "/*+a*/ SELECT 1; /*+b*/ SELECT 2; SELECT 3",
            &[Some(("a", true)), Some(("b", true)), Some(("a", true))],
        );
    }

    #[test]
    fn different_hints_give_different_normalized_text() {
        let shape = |text: &str| crate::normalise(text).expect(text).normalised_text;
        assert_eq!(shape("SELECT /*+a*/ 1"), shape("SELECT /*+a*/ 2"));
        assert_ne!(shape("SELECT /*+a*/ 1"), shape("SELECT /*+b*/ 1"));
        assert_ne!(shape("SELECT /*+a*/ 1"), shape("SELECT 1"));
        assert_ne!(shape("SELECT /*+a*/ * FROM t"), shape("SELECT * FROM t /*+a*/"));
    }
}
