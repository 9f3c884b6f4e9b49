//! Parses tokens into a syntax tree. Errors and their line numbers are the same as in Go.

use std::collections::HashMap;

use crate::error::ParseError;
use crate::functions::Function;
use crate::lexer::{Keyword, Kind, Lexer, Token};
use crate::limits::{BRANCHES_MAX, NESTING_MAX};
use crate::literal::{Number, unquote};
use crate::nodes::{Branch, Call, Command, Node, Operand, Pipe, Term, Tree};
use crate::printf::errorf;
use crate::value::{Text, Value};

type ParseResult<T> = Result<T, ParseError>;

/// Parses a text. Returns all templates by name. The text itself has the name `name`.
pub(crate) fn parse(name: &str, text: &str) -> ParseResult<HashMap<Text, Tree>> {
    let mut parser = Parser {
        name,
        text,
        lexer: Lexer::new(text),
        pending: Vec::new(),
        scope: Scope::default(),
        trees: HashMap::new(),
        levels: 0,
    };
    let body = parser.top()?;
    parser.add(Tree { name: name.as_bytes().into(), body })?;
    Ok(parser.trees)
}

struct Parser<'t> {
    name: &'t str,
    text: &'t str,
    lexer: Lexer<'t>,
    /// Tokens that were put back. The last one is next.
    pending: Vec<Token<'t>>,
    scope: Scope<'t>,
    trees: HashMap<Text, Tree>,
    /// Number of open blocks and parentheses.
    levels: usize,
}

/// The parser's state for one template of the text.
struct Scope<'t> {
    /// Offset of the last token. Errors contain its line.
    last: usize,
    /// Offset of the current action.
    action: Option<usize>,
    ranges: usize,
    /// Number of visible declarations of each variable.
    declared: HashMap<&'t str, usize>,
    /// Visible variables in the order of their declaration.
    variables: Vec<&'t str>,
}

impl Default for Scope<'_> {
    fn default() -> Self {
        Scope { last: 0, action: None, ranges: 0, declared: HashMap::from([("$", 1)]), variables: Vec::new() }
    }
}

/// The end of a list of nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    End,
    Else,
}

impl End {
    fn shown(self) -> &'static str {
        match self {
            End::End => "{{end}}",
            End::Else => "{{else}}",
        }
    }
}

enum Item {
    Node(Node),
    End(End),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Control {
    If,
    With,
    Range,
}

impl Control {
    fn word(self) -> &'static str {
        match self {
            Control::If => "if",
            Control::With => "with",
            Control::Range => "range",
        }
    }

    /// The keyword that can follow `else`.
    fn goes_on_with(self) -> Option<Kind> {
        match self {
            Control::If => Some(Kind::Keyword(Keyword::If)),
            Control::With => Some(Kind::Keyword(Keyword::With)),
            Control::Range => None,
        }
    }

    fn node(self, branch: Branch) -> Node {
        match self {
            Control::If => Node::If(branch),
            Control::With => Node::With(branch),
            Control::Range => Node::Range(branch),
        }
    }
}

impl<'t> Parser<'t> {
    fn next(&mut self) -> Token<'t> {
        self.pending.pop().unwrap_or_else(|| {
            let token = self.lexer.next_token();
            self.scope.last = token.at;
            token
        })
    }

    fn give_back(&mut self, token: Token<'t>) {
        self.pending.push(token);
    }

    fn next_but_space(&mut self) -> Token<'t> {
        loop {
            let token = self.next();
            if token.kind != Kind::Space {
                return token;
            }
        }
    }

    /// Type and offset of the next token.
    fn peek(&mut self) -> (Kind, usize) {
        let token = self.next();
        let seen = (token.kind, token.at);
        self.give_back(token);
        seen
    }

    /// Like [`Parser::peek`], but removes spaces before the token.
    fn peek_but_space(&mut self) -> (Kind, usize) {
        let token = self.next_but_space();
        let seen = (token.kind, token.at);
        self.give_back(token);
        seen
    }

    fn line(&self, at: usize) -> usize {
        1 + self.text.as_bytes()[..at].iter().filter(|b| **b == b'\n').count()
    }

    /// Creates an error. As in Go, the name of the template becomes part of the format.
    fn error<T>(&self, format: &str, args: &[&str]) -> ParseResult<T> {
        self.error_with(format, &args.iter().map(Value::text).collect::<Vec<_>>())
    }

    fn error_with<T>(&self, format: &str, args: &[Value]) -> ParseResult<T> {
        let format = format!("template: {}:{}: {format}", self.name, self.line(self.scope.last));
        Err(ParseError(errorf(&format, args)))
    }

    fn unexpected<T>(&self, token: &Token<'t>, context: &str) -> ParseResult<T> {
        let shown = token.shown();
        if token.kind != Kind::Error {
            return self.error("unexpected %s in %s", &[&shown, context]);
        }
        let started = self.scope.action.map(|at| self.line(at)).filter(|line| *line != self.line(token.at));
        let started = started.map_or_else(String::new, |line| {
            let action = if shown.ends_with(" action") { "" } else { " in action" };
            format!("{action} started at {}:{line}", self.name)
        });
        self.error("%s%s", &[&shown, &started])
    }

    fn expect(&mut self, kind: Kind, context: &str) -> ParseResult<()> {
        let token = self.next_but_space();
        if token.kind == kind { Ok(()) } else { self.unexpected(&token, context) }
    }

    /// Calls `parse` at a deeper nesting level. Levels use stack, so their number is limited.
    fn deeper<T>(&mut self, parse: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.levels == NESTING_MAX {
            return self.error("max expression depth exceeded", &[]);
        }
        self.levels += 1;
        let parsed = parse(self);
        self.levels -= 1;
        parsed
    }

    fn add(&mut self, tree: Tree) -> ParseResult<()> {
        let known = self.trees.get(&tree.name).filter(|known| !is_empty(&known.body));
        if known.is_none() {
            self.trees.insert(tree.name.clone(), tree);
            return Ok(());
        }
        if is_empty(&tree.body) {
            return Ok(());
        }
        self.error("template: multiple definition of template %q", &[&String::from_utf8_lossy(&tree.name)])
    }

    /// Parses the whole text. `define` is only allowed at this level.
    fn top(&mut self) -> ParseResult<Vec<Node>> {
        let mut body = Vec::new();
        loop {
            match self.peek().0 {
                Kind::End => return Ok(body),
                Kind::Open => {
                    let open = self.next();
                    let word = self.next_but_space();
                    if word.kind == Kind::Keyword(Keyword::Define) {
                        self.definition()?;
                        continue;
                    }
                    self.give_back(word);
                    self.give_back(open);
                }
                _ => {}
            }
            match self.item()? {
                Item::Node(node) => body.push(node),
                Item::End(end) => return self.error("unexpected %s", &[end.shown()]),
            }
        }
    }

    /// Parses `{{define "name"}} … {{end}}` after the keyword.
    fn definition(&mut self) -> ParseResult<()> {
        const CONTEXT: &str = "define clause";
        let outer = std::mem::take(&mut self.scope);
        self.scope.last = outer.last;
        let token = self.next_but_space();
        let name = self.template_name(&token, CONTEXT)?;
        self.expect(Kind::Close, CONTEXT)?;
        let (body, end) = self.list()?;
        if end != End::End {
            return self.error("unexpected %s in %s", &[end.shown(), CONTEXT]);
        }
        self.add(Tree { name, body })?;
        self.scope = outer;
        Ok(())
    }

    fn template_name(&mut self, token: &Token<'t>, context: &str) -> ParseResult<Text> {
        match token.kind {
            Kind::Quoted | Kind::Raw => self.unquoted(token.text),
            _ => self.unexpected(token, context),
        }
    }

    fn unquoted(&self, text: &str) -> ParseResult<Text> {
        unquote(text).or_else(|e| self.error("%s", &[&e]))
    }

    /// Parses nodes up to `end` or `else`.
    fn list(&mut self) -> ParseResult<(Vec<Node>, End)> {
        let mut nodes = Vec::new();
        while self.peek_but_space().0 != Kind::End {
            match self.item()? {
                Item::Node(node) => nodes.push(node),
                Item::End(end) => return Ok((nodes, end)),
            }
        }
        self.error("unexpected EOF", &[])
    }

    /// Parses text or an action.
    fn item(&mut self) -> ParseResult<Item> {
        let token = self.next_but_space();
        match token.kind {
            Kind::Text => Ok(Item::Node(Node::Text(token.text.into()))),
            Kind::Open => {
                self.scope.action = Some(token.at);
                let item = self.action()?;
                self.scope.action = None;
                Ok(item)
            }
            _ => self.unexpected(&token, "input"),
        }
    }

    fn action(&mut self) -> ParseResult<Item> {
        let token = self.next_but_space();
        let Kind::Keyword(keyword) = token.kind else {
            self.give_back(token);
            return Ok(Item::Node(Node::Action(self.pipeline("command", Kind::Close)?)));
        };
        let node = match keyword {
            Keyword::Define => {
                self.give_back(token);
                Node::Action(self.pipeline("command", Kind::Close)?)
            }
            Keyword::Block => self.deeper(Self::block)?,
            Keyword::Break => self.jump("{{break}}", Node::Break)?,
            Keyword::Continue => self.jump("{{continue}}", Node::Continue)?,
            Keyword::If => self.deeper(|parser| parser.control(Control::If))?,
            Keyword::With => self.deeper(|parser| parser.control(Control::With))?,
            Keyword::Range => self.deeper(|parser| parser.control(Control::Range))?,
            Keyword::Template => self.call()?,
            Keyword::End => {
                self.expect(Kind::Close, "end")?;
                return Ok(Item::End(End::End));
            }
            Keyword::Else => {
                // The keyword after `else` belongs to the next branch.
                let (next, _) = self.peek_but_space();
                if !matches!(next, Kind::Keyword(Keyword::If | Keyword::With)) {
                    self.expect(Kind::Close, "else")?;
                }
                return Ok(Item::End(End::Else));
            }
        };
        Ok(Item::Node(node))
    }

    fn jump(&mut self, shown: &str, node: Node) -> ParseResult<Node> {
        self.expect(Kind::Close, shown)?;
        if self.scope.ranges == 0 {
            return self.error(&format!("{shown} outside {{{{range}}}}"), &[]);
        }
        Ok(node)
    }

    /// Parses `if`, `with` or `range` after the keyword, up to the common `end` of all its branches.
    fn control(&mut self, control: Control) -> ParseResult<Node> {
        let variables = self.scope.variables.len();
        let mut branches = Vec::new();
        let otherwise = loop {
            let pipe = self.pipeline(control.word(), Kind::Close)?;
            self.scope.ranges += usize::from(control == Control::Range);
            let (body, end) = self.list()?;
            self.scope.ranges -= usize::from(control == Control::Range);
            branches.push((pipe, body));
            if end == End::End {
                break None;
            }
            if control.goes_on_with() == Some(self.peek().0) {
                self.next();
                if branches.len() == BRANCHES_MAX {
                    return self.error("max expression depth exceeded", &[]);
                }
                continue;
            }
            let (otherwise, end) = self.list()?;
            if end != End::End {
                return self.error("expected end; found %s", &[end.shown()]);
            }
            break Some(otherwise);
        };
        self.drop_variables(variables);
        let node = branches
            .into_iter()
            .rfold(otherwise, |otherwise, (pipe, body)| Some(vec![control.node(Branch { pipe, body, otherwise })]));
        Ok(node.and_then(|mut nodes| nodes.pop()).expect("at least one branch"))
    }

    /// Parses `{{block "name" pipe}} … {{end}}` after the keyword: defines a template and calls it.
    fn block(&mut self) -> ParseResult<Node> {
        const CONTEXT: &str = "block clause";
        let token = self.next_but_space();
        let name = self.template_name(&token, CONTEXT)?;
        let pipe = self.pipeline(CONTEXT, Kind::Close)?;
        let outer = std::mem::take(&mut self.scope);
        let (body, end) = self.list()?;
        if end != End::End {
            self.scope = outer;
            return self.error("unexpected %s in %s", &[end.shown(), CONTEXT]);
        }
        self.add(Tree { name: name.clone(), body })?;
        self.scope = outer;
        Ok(Node::Template(Call { at: token.at, name, pipe: Some(pipe) }))
    }

    /// Parses `{{template "name" pipe}}` after the keyword.
    fn call(&mut self) -> ParseResult<Node> {
        const CONTEXT: &str = "template clause";
        let token = self.next_but_space();
        let name = self.template_name(&token, CONTEXT)?;
        let next = self.next_but_space();
        let pipe = if next.kind == Kind::Close {
            None
        } else {
            self.give_back(next);
            Some(self.pipeline(CONTEXT, Kind::Close)?)
        };
        Ok(Node::Template(Call { at: token.at, name, pipe }))
    }

    fn declare(&mut self, name: &'t str) {
        *self.scope.declared.entry(name).or_default() += 1;
        self.scope.variables.push(name);
    }

    /// Removes all variables except the first `len`.
    fn drop_variables(&mut self, len: usize) {
        for name in self.scope.variables.drain(len..) {
            if let Some(count) = self.scope.declared.get_mut(name) {
                *count -= 1;
            }
        }
    }

    /// Parses `$x := command | command` up to `end`.
    fn pipeline(&mut self, context: &str, end: Kind) -> ParseResult<Pipe> {
        let (_, at) = self.peek_but_space();
        let (variables, assigns) = self.declarations(context)?;
        let mut commands: Vec<Command> = Vec::new();
        loop {
            let token = self.next_but_space();
            match token.kind {
                kind if kind == end => break,
                Kind::Bool
                | Kind::Character
                | Kind::Complex
                | Kind::Dot
                | Kind::Field
                | Kind::Identifier
                | Kind::Number
                | Kind::Nil
                | Kind::Raw
                | Kind::Quoted
                | Kind::Variable
                | Kind::LeftParen => {
                    self.give_back(token);
                    commands.push(self.command()?);
                }
                _ => return self.unexpected(&token, context),
            }
        }
        if commands.is_empty() {
            return self.error("missing value for %s", &[context]);
        }
        let is_value = |command: &Command| {
            matches!(command.words[0].term, Term::Bool(_) | Term::Dot | Term::Nil | Term::Number(_) | Term::Text(..))
        };
        if let Some(stage) = commands.iter().skip(1).position(is_value) {
            return self.error_with("non executable command in pipeline stage %d", &[Value::count(stage + 2)]);
        }
        Ok(Pipe { at, assigns, variables, commands })
    }

    /// Parses the variables of a pipeline. Also returns whether they are assigned instead of declared.
    fn declarations(&mut self, context: &str) -> ParseResult<(Vec<Box<str>>, bool)> {
        let mut variables: Vec<Box<str>> = Vec::new();
        while self.peek_but_space().0 == Kind::Variable {
            let variable = self.next();
            let after = self.next();
            let (space, next) =
                if after.kind == Kind::Space { (Some(after), self.next_but_space()) } else { (None, after) };
            let is_comma = next.kind == Kind::Other && next.text == ",";
            if !is_comma && !matches!(next.kind, Kind::Assign | Kind::Declare) {
                // The variable is an argument.
                self.give_back(next);
                self.pending.extend(space);
                self.give_back(variable);
                break;
            }
            variables.push(variable.text.into());
            self.declare(variable.text);
            if !is_comma {
                return Ok((variables, next.kind == Kind::Assign));
            }
            if context != "range" || variables.len() > 1 {
                return self.error("too many declarations in %s", &[context]);
            }
            if !matches!(self.peek_but_space().0, Kind::Variable | Kind::Close | Kind::RightParen) {
                return self.error("range can only initialize variables", &[]);
            }
        }
        Ok((variables, false))
    }

    /// Parses operands up to `|` or the end of the pipeline. Consumes only `|`.
    fn command(&mut self) -> ParseResult<Command> {
        let (_, at) = self.peek_but_space();
        let mut words = Vec::new();
        loop {
            self.peek_but_space();
            words.extend(self.operand()?);
            let token = self.next();
            match token.kind {
                Kind::Space => continue,
                Kind::Close | Kind::RightParen => self.give_back(token),
                Kind::Pipe => {}
                _ => return self.unexpected(&token, "operand"),
            }
            break;
        }
        if words.is_empty() { self.error("empty command", &[]) } else { Ok(Command { at, words }) }
    }

    /// Parses a term with its fields. Returns `None` if there is no term.
    fn operand(&mut self) -> ParseResult<Option<Operand>> {
        let Some(operand) = self.term()? else { return Ok(None) };
        let (next, at) = self.peek();
        if next != Kind::Field {
            return Ok(Some(operand));
        }
        let mut more: Vec<Box<str>> = Vec::new();
        while self.peek().0 == Kind::Field {
            more.push(self.next().text[1..].into());
        }
        let term = match operand.term {
            Term::Field(mut fields) => {
                fields.append(&mut more);
                Term::Field(fields)
            }
            Term::Variable(name, mut fields) => {
                fields.append(&mut more);
                Term::Variable(name, fields)
            }
            Term::Bool(_) | Term::Text(..) | Term::Number(_) | Term::Nil | Term::Dot => {
                return self.error("unexpected . after term %q", &[&operand.to_string()]);
            }
            Term::Function(_) | Term::Pipe(_) | Term::Chain(..) => Term::Chain(Box::new(operand), more),
        };
        Ok(Some(Operand { at, term }))
    }

    fn term(&mut self) -> ParseResult<Option<Operand>> {
        let token = self.next_but_space();
        let number = |number: Result<Number, String>| match number {
            Ok(number) => Ok(Term::Number(number)),
            Err(e) => self.error("%s", &[&e]),
        };
        let term = match token.kind {
            Kind::Identifier => match Function::find(token.text) {
                Some(function) => Term::Function(function),
                None => return self.error("function %q not defined", &[token.text]),
            },
            Kind::Dot => Term::Dot,
            Kind::Nil => Term::Nil,
            Kind::Variable => {
                if self.scope.declared.get(token.text).is_none_or(|count| *count == 0) {
                    return self.error("undefined variable %q", &[token.text]);
                }
                Term::Variable(token.text.into(), Vec::new())
            }
            Kind::Field => Term::Field(vec![token.text[1..].into()]),
            Kind::Bool => Term::Bool(token.text == "true"),
            Kind::Character => number(Number::character(token.text))?,
            Kind::Complex => number(Number::complex(token.text))?,
            Kind::Number => number(Number::plain(token.text))?,
            Kind::LeftParen => {
                let pipe = self.deeper(|parser| parser.pipeline("parenthesized pipeline", Kind::RightParen))?;
                // As in Go, the offset of a pipeline is that of its first word.
                return Ok(Some(Operand { at: pipe.at, term: Term::Pipe(Box::new(pipe)) }));
            }
            Kind::Quoted | Kind::Raw => Term::Text(token.text.into(), self.unquoted(token.text)?),
            _ => {
                self.give_back(token);
                return Ok(None);
            }
        };
        Ok(Some(Operand { at: token.at, term }))
    }
}

/// Whether the nodes are only white space.
fn is_empty(nodes: &[Node]) -> bool {
    nodes.iter().all(|node| matches!(node, Node::Text(text) if text.trim().is_empty()))
}
