//! The syntax tree of a PromQL expression. Positions are byte offsets into the parsed text.

use model::Matcher;

/// The range `start .. end` of bytes in the text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pos {
    /// Offset of the first byte.
    pub start: usize,
    /// Offset after the last byte.
    pub end: usize,
}

/// The type of an expression's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueType {
    /// No value. It only occurs in error texts, for the argument list of `vector()`.
    None,
    /// Instant vector.
    Vector,
    Scalar,
    /// Range vector.
    Matrix,
    String,
}

/// An expression with its position.
#[derive(Clone, Debug)]
pub struct Expr {
    pub kind: ExprKind,
    /// Position in the text.
    pub pos: Pos,
}

impl Expr {
    /// Returns all selectors, including those of range vectors and subqueries.
    pub fn selectors(&self) -> Vec<&VectorSelector> {
        self.nodes().filter_map(Expr::selector).collect()
    }

    /// Like [`Expr::selectors`], in any order.
    pub fn selectors_mut(&mut self) -> Vec<&mut VectorSelector> {
        let mut rest = vec![self];
        let mut selectors = Vec::new();
        while let Some(expr) = rest.pop() {
            match &mut expr.kind {
                ExprKind::Vector(selector) => selectors.push(selector),
                ExprKind::Matrix(matrix) => selectors.push(&mut matrix.selector),
                ExprKind::Subquery(subquery) => rest.push(&mut subquery.expr),
                ExprKind::Aggregate(aggregate) => {
                    rest.push(&mut aggregate.expr);
                    rest.extend(aggregate.param.as_deref_mut());
                }
                ExprKind::Binary(binary) => rest.extend([&mut *binary.lhs, &mut *binary.rhs]),
                ExprKind::Call(call) => rest.extend(&mut call.args),
                ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => rest.push(inner),
                ExprKind::Number(_) | ExprKind::String(_) => {}
            }
        }
        selectors
    }

    /// Estimated size in bytes of the nodes and their matchers. Other texts are left out.
    pub fn memory(&self) -> usize {
        let of_node = |node: &Expr| {
            let matchers = node.selector().into_iter().flat_map(|selector| &selector.matchers);
            size_of::<Expr>()
                + node.label_count() * 2 * size_of::<String>()
                + matchers.map(Matcher::memory).sum::<usize>()
        };
        self.nodes().map(of_node).sum()
    }

    pub(crate) fn selector(&self) -> Option<&VectorSelector> {
        match &self.kind {
            ExprKind::Vector(selector) => Some(selector),
            ExprKind::Matrix(matrix) => Some(&matrix.selector),
            _ => None,
        }
    }

    /// The number of names in `by`, `on` and similar clauses.
    fn label_count(&self) -> usize {
        match &self.kind {
            ExprKind::Aggregate(aggregate) => aggregate.grouping.labels.len(),
            ExprKind::Binary(binary) => binary.matching.as_ref().map_or(0, |m| m.labels.len() + m.include.len()),
            _ => 0,
        }
    }

    /// The nodes directly below this one, in the order of the text.
    pub fn children(&self) -> impl DoubleEndedIterator<Item = &Expr> {
        let (first, rest): (Option<&Expr>, &[Expr]) = match &self.kind {
            ExprKind::Subquery(subquery) => (Some(&subquery.expr), &[]),
            ExprKind::Aggregate(aggregate) => (aggregate.param.as_deref(), std::slice::from_ref(&aggregate.expr)),
            ExprKind::Binary(binary) => (Some(&binary.lhs), std::slice::from_ref(&binary.rhs)),
            ExprKind::Call(call) => (None, &call.args),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => (Some(inner), &[]),
            ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Number(_) | ExprKind::String(_) => (None, &[]),
        };
        first.into_iter().chain(rest)
    }

    /// This node and all below it, in the order of the text.
    pub fn nodes(&self) -> impl Iterator<Item = &Expr> {
        let mut rest = vec![self];
        std::iter::from_fn(move || {
            let expr = rest.pop()?;
            rest.extend(expr.children().rev());
            Some(expr)
        })
    }
}

/// The kinds of expressions.
#[derive(Clone, Debug)]
pub enum ExprKind {
    /// `sum by (a) (x)`
    Aggregate(Aggregate),
    /// `a + b`
    Binary(Binary),
    /// `rate(x[5m])`
    Call(Call),
    /// `x[5m]`
    Matrix(MatrixSelector),
    /// `x[5m:1m]`
    Subquery(Subquery),
    /// `1.5`, or a duration used as a number
    Number(NumberLiteral),
    /// `(x)`
    Paren(Box<Expr>),
    /// `"text"`, without quotes
    String(StringLiteral),
    /// `-x`, `+x`
    Unary(UnaryOp, Box<Expr>),
    /// `x{a="b"}`
    Vector(VectorSelector),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NumberLiteral {
    /// The value; seconds for a duration.
    pub value: f64,
    /// Whether it was written as a duration. The printer keeps the notation.
    pub is_duration: bool,
}

/// A string literal. Escapes such as `"\xff"` can produce bytes that are not UTF-8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StringLiteral {
    /// The text, with U+FFFD for each byte that is not UTF-8.
    pub text: String,
    /// The exact bytes if they are not UTF-8, for the printer.
    pub exact: Option<Box<[u8]>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnaryOp {
    /// `+`
    Plus,
    /// `-`
    Minus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AggregateOp {
    Avg,
    Bottomk,
    Count,
    CountValues,
    Group,
    Limitk,
    LimitRatio,
    Max,
    Min,
    Quantile,
    Stddev,
    Stdvar,
    Sum,
    Topk,
}

/// `by` or `without`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grouping {
    /// `without` instead of `by`.
    pub without: bool,
    /// Label names, in the order of the text.
    pub labels: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Aggregate {
    pub op: AggregateOp,
    /// The vector to aggregate.
    pub expr: Box<Expr>,
    /// The parameter, such as `k` of `topk` or the label of `count_values`.
    pub param: Option<Box<Expr>>,
    /// The grouping clause; `by ()` if there is none.
    pub grouping: Grouping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BinaryOp {
    /// `+`
    Add,
    /// `-`
    Sub,
    /// `*`
    Mul,
    /// `/`
    Div,
    /// `%`
    Mod,
    /// `^`
    Pow,
    /// `atan2`
    Atan2,
    /// `==`
    Eql,
    /// `!=`
    Neq,
    /// `<=`
    Lte,
    /// `<`
    Lss,
    /// `>=`
    Gte,
    /// `>`
    Gtr,
    /// `and`
    And,
    /// `or`
    Or,
    /// `unless`
    Unless,
    /// `</`
    TrimUpper,
    /// `>/`
    TrimLower,
}

/// How many series of each side may match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Cardinality {
    #[default]
    OneToOne,
    /// `group_left`
    ManyToOne,
    /// `group_right`
    OneToMany,
    /// Set operators.
    ManyToMany,
}

/// How the series of two vectors are matched.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VectorMatching {
    /// How many series of each side may match.
    pub cardinality: Cardinality,
    /// Labels of `on` or `ignoring`, in the order of the text.
    pub labels: Vec<String>,
    /// `on` instead of `ignoring`.
    pub on: bool,
    /// Labels of `group_left` or `group_right`.
    pub include: Vec<String>,
    /// Value of `fill_left` or `fill`.
    pub fill_left: Option<f64>,
    /// Value of `fill_right` or `fill`.
    pub fill_right: Option<f64>,
}

/// A binary operator with its operands.
#[derive(Clone, Debug)]
pub struct Binary {
    pub op: BinaryOp,
    pub lhs: Box<Expr>,
    pub rhs: Box<Expr>,
    /// Set if both operands are vectors.
    pub matching: Option<VectorMatching>,
    /// Whether the modifier `bool` is present.
    pub return_bool: bool,
}

#[derive(Clone, Debug)]
pub struct Call {
    /// The name, as in `functions.rs`.
    pub function: &'static str,
    pub args: Vec<Expr>,
}

/// The modifier `@`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AtModifier {
    /// `@ 12.5`, in milliseconds
    Timestamp(i64),
    /// `@ start()`
    Start,
    /// `@ end()`
    End,
}

/// A duration: either a constant, or an expression that depends on the query's range and step.
#[derive(Clone, Debug)]
pub enum DurationExpr {
    /// A number of seconds or a duration, in nanoseconds. Offsets can be negative.
    Literal(i64),
    /// An expression in `[ ]` or after `offset`.
    Computed(Box<DurationNode>),
}

/// Arithmetic on durations. Values are in seconds.
#[derive(Clone, Debug)]
pub struct DurationNode {
    pub kind: DurationNodeKind,
    /// Position in the text.
    pub pos: Pos,
}

/// The kinds of [`DurationNode`].
#[derive(Clone, Debug)]
pub enum DurationNodeKind {
    /// A literal.
    Number(NumberLiteral),
    /// `step()`
    Step,
    /// `range()`
    Range,
    /// `min_of(a, b)`
    MinOf(Box<DurationNode>, Box<DurationNode>),
    /// `max_of(a, b)`
    MaxOf(Box<DurationNode>, Box<DurationNode>),
    /// `-a`, `+a`
    Unary(UnaryOp, Box<DurationNode>),
    /// `+ - * / % ^`
    Binary(BinaryOp, Box<DurationNode>, Box<DurationNode>),
    /// `( )`
    Paren(Box<DurationNode>),
}

/// Modifiers that change how a range treats its edges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Edges {
    /// No modifier.
    #[default]
    Plain,
    /// `anchored`
    Anchored,
    /// `smoothed`
    Smoothed,
}

/// An instant vector selector.
#[derive(Clone, Debug)]
pub struct VectorSelector {
    /// The metric name before the braces; empty if there is none.
    pub name: String,
    /// All matchers including that of the name. As Prometheus: those in braces come first, then the name.
    pub matchers: Vec<Matcher>,
    /// For values that are not UTF-8, the index into `matchers` and the exact bytes, for the printer. The matcher
    /// itself contains U+FFFD instead. Sorted by index.
    pub inexact: Vec<(usize, Box<[u8]>)>,
    /// The modifier `offset`. As Prometheus: `None` for `offset 0`.
    pub offset: Option<DurationExpr>,
    pub at: Option<AtModifier>,
    pub edges: Edges,
}

impl VectorSelector {
    /// Removes all matchers of a label.
    pub fn remove_matchers(&mut self, name: &str) {
        while let Some(index) = self.matchers.iter().position(|matcher| matcher.name() == name) {
            self.matchers.remove(index);
            self.inexact.retain(|(of, _)| *of != index);
            self.inexact.iter_mut().for_each(|(of, _)| *of -= usize::from(*of > index));
        }
    }
}

/// A range vector selector.
#[derive(Clone, Debug)]
pub struct MatrixSelector {
    /// The selector. As Prometheus: modifiers after the range belong to it.
    pub selector: VectorSelector,
    /// Position of the selector without range and modifiers.
    pub selector_pos: Pos,
    /// Width of the range.
    pub range: DurationExpr,
}

#[derive(Clone, Debug)]
pub struct Subquery {
    pub expr: Box<Expr>,
    /// Width of the range.
    pub range: DurationExpr,
    /// The step; `None` for the default interval.
    pub step: Option<DurationExpr>,
    pub offset: Option<DurationExpr>,
    pub at: Option<AtModifier>,
}
