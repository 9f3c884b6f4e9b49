//! Expands templates: evaluates nodes and pipelines, and calls functions.
//!
//! Open blocks and called templates are on a stack on the heap, so that templates can call each other as deeply as in
//! Go. As in Go, errors name the last node whose evaluation started ([`Place`]), even if that is not the invalid one.

use std::collections::HashMap;
use std::fmt::{self, Display};
use std::sync::Mutex;

use regexp::Regexp;

use crate::call;
use crate::environment::Environment;
use crate::limits::{
    BYTES_PER_UNIT, FRAMES_MAX, REGEXP_WORK, REGEXPS_KEPT, TEMPLATE_DEPTH_MAX, TEXT_BYTES_MAX, WORK_MAX,
};
use crate::nodes::{Branch, Call, Command, Node, Operand, Pipe, Term, Tree};
use crate::printf::{TooLong, errorf, print_value};
use crate::template::MissingKey;
use crate::value::{Slice, Text, Value};

/// What functions need, and the remaining limit for work.
pub(crate) struct Context<'a> {
    pub(crate) environment: Environment<'a>,
    regexps: &'a Mutex<Vec<Regexp>>,
    /// Remaining units of work.
    work: usize,
}

impl<'a> Context<'a> {
    pub(crate) fn new(environment: Environment<'a>, regexps: &'a Mutex<Vec<Regexp>>) -> Context<'a> {
        Context { environment, regexps, work: WORK_MAX }
    }

    pub(crate) fn spent(&self) -> usize {
        WORK_MAX - self.work
    }

    /// Subtracts from the remaining work, or fails if it is not sufficient.
    pub(crate) fn spend(&mut self, units: usize) -> Result<(), String> {
        self.work = self.work.checked_sub(units).ok_or_else(|| format!("more than {WORK_MAX} steps"))?;
        Ok(())
    }

    /// Subtracts the work for processing this many bytes.
    pub(crate) fn read(&mut self, bytes: usize) -> Result<(), String> {
        self.spend(bytes / BYTES_PER_UNIT)
    }

    /// Checks the length of a text that a function returns, and subtracts the work for it.
    pub(crate) fn text(&mut self, text: Result<Vec<u8>, TooLong>) -> Result<Value, String> {
        let text = text.and_then(|text| if text.len() > TEXT_BYTES_MAX { Err(TooLong) } else { Ok(text) });
        let text = text.map_err(|e| e.to_string())?;
        self.read(text.len())?;
        Ok(Value::text(text))
    }

    /// Compiles a regular expression or returns it from the cache. The outer error means that the work exceeds the
    /// limit.
    pub(crate) fn regexp(&mut self, pattern: &str) -> Result<Result<Regexp, regexp::Error>, String> {
        let kept = || self.regexps.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(known) = kept().iter().find(|known| known.pattern() == pattern) {
            return Ok(Ok(known.clone()));
        }
        self.spend(REGEXP_WORK)?;
        let compiled = Regexp::unanchored(pattern);
        self.read(match &compiled {
            Ok(regexp) => regexp.memory(),
            Err(error) if error.kind() == regexp::ErrorKind::TooLarge => regexp::NFA_BYTES_MAX,
            Err(_) => 0,
        })?;
        if let Ok(regexp) = &compiled {
            let mut kept = self.regexps.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            if kept.len() == REGEXPS_KEPT {
                kept.remove(0);
            }
            kept.push(regexp.clone());
        }
        Ok(compiled)
    }
}

/// A template with the templates that it defines.
pub(crate) struct Source<'t> {
    pub(crate) name: &'t str,
    pub(crate) text: &'t str,
    pub(crate) trees: &'t HashMap<Text, Tree>,
    pub(crate) missing_key: MissingKey,
}

/// The node that errors name.
#[derive(Clone, Copy)]
pub(crate) enum Place<'t> {
    Operand(&'t Operand),
    Command(&'t Command),
    Pipe(&'t Pipe),
    Action(&'t Pipe),
    Call(&'t Call),
}

impl Place<'_> {
    fn at(self) -> usize {
        match self {
            Place::Operand(operand) => operand.at,
            Place::Command(command) => command.at,
            Place::Pipe(pipe) | Place::Action(pipe) => pipe.at,
            Place::Call(call) => call.at,
        }
    }
}

impl Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Operand(operand) => operand.fmt(f),
            Place::Command(command) => command.fmt(f),
            Place::Pipe(pipe) => pipe.fmt(f),
            Place::Action(pipe) => write!(f, "{{{{{pipe}}}}}"),
            Place::Call(call) => call.fmt(f),
        }
    }
}

/// A value, or an error with Go's text.
pub(crate) type ExecResult<T> = Result<T, String>;

struct Variable<'t> {
    name: &'t str,
    value: Value,
}

/// A list of nodes that is being evaluated.
struct Frame<'t> {
    nodes: &'t [Node],
    next: usize,
    dot: Value,
    /// Number of variables to keep at the end of the list.
    variables: usize,
    kind: FrameKind<'t>,
}

enum FrameKind<'t> {
    Block,
    Range(Box<Range<'t>>),
    /// A called template, with its caller and the start of the caller's variables.
    Template {
        caller: &'t Tree,
        variables: usize,
    },
}

/// The state of a `range`.
struct Range<'t> {
    pipe: &'t Pipe,
    items: Items,
    next: usize,
    /// Number of variables at the start of an iteration.
    variables: usize,
}

/// The items of a `range`.
enum Items {
    Count(Value, u64),
    Slice(Slice),
    /// Keys and values in order.
    Entries(Vec<(Value, Value)>),
}

impl Items {
    /// The key and value at `index`.
    fn get(&self, index: usize) -> Option<(Value, Value)> {
        match self {
            Items::Count(of, count) => {
                let n = u64::try_from(index).ok().filter(|n| n < count)?;
                let item = match of {
                    Value::Uint(kind, _) => Value::Uint(*kind, n),
                    Value::Int(kind, _) => Value::Int(*kind, i64::try_from(n).ok()?),
                    _ => return None,
                };
                Some((Value::Invalid, item))
            }
            Items::Slice(slice) => Some((Value::count(index), slice.get(index)?)),
            Items::Entries(entries) => entries.get(index).cloned(),
        }
    }
}

/// Expands the template for `dot`.
pub(crate) fn execute<'t>(source: &'t Source<'t>, dot: Value, context: &mut Context<'_>) -> Result<Vec<u8>, String> {
    let tree = source.trees.get(source.name.as_bytes()).ok_or("template: no such template")?;
    let mut machine = Interpreter {
        source,
        tree,
        context,
        out: Vec::new(),
        place: None,
        variables: vec![Variable { name: "$", value: dot.clone() }],
        first_variable: 0,
        frames: Vec::new(),
        template_depth: 0,
    };
    machine.frames.push(Frame { nodes: &tree.body, next: 0, dot, variables: 0, kind: FrameKind::Block });
    machine.run()?;
    Ok(machine.out)
}

pub(crate) struct Interpreter<'t, 'c, 'o> {
    pub(crate) source: &'t Source<'t>,
    /// The template that is being executed.
    tree: &'t Tree,
    pub(crate) context: &'c mut Context<'o>,
    out: Vec<u8>,
    place: Option<Place<'t>>,
    variables: Vec<Variable<'t>>,
    /// Index of the first variable of `tree`. Earlier variables are not visible to it.
    first_variable: usize,
    frames: Vec<Frame<'t>>,
    template_depth: usize,
}

impl<'t> Interpreter<'t, '_, '_> {
    /// Sets the node that subsequent errors name.
    pub(crate) fn at(&mut self, place: Place<'t>) {
        self.place = Some(place);
    }

    /// Creates an error. As in Go, the name of the template becomes part of the format, so a `%` in it is interpreted.
    pub(crate) fn error<T>(&self, format: &str, args: &[Value]) -> ExecResult<T> {
        let escape = |text: &str| text.replace('%', "%%");
        let name = escape(&crate::functions::lossy(&self.tree.name));
        let format = match self.place {
            None => format!("template: {name}: {format}"),
            Some(place) => {
                let before = &self.source.text.as_bytes()[..place.at()];
                let line = 1 + before.iter().filter(|b| **b == b'\n').count();
                let column = before.iter().rev().take_while(|b| **b != b'\n').count();
                let name = model::quote::Quoted(name.as_bytes()).to_string();
                let context = escape(&place.to_string());
                format!("template: {}:{line}:{column}: executing {name} at <{context}>: {format}", self.source.name)
            }
        };
        Err(errorf(&format, args))
    }

    /// Creates an error without arguments. `message` must not contain `%`.
    fn fail<T>(&self, message: &str) -> ExecResult<T> {
        self.error(message, &[])
    }

    pub(crate) fn spend(&mut self, units: usize) -> ExecResult<()> {
        let spent = self.context.spend(units);
        spent.or_else(|e| self.fail(&e))
    }

    fn run(&mut self) -> ExecResult<()> {
        while let Some(frame) = self.frames.last_mut() {
            let Some(node) = frame.nodes.get(frame.next) else {
                self.end_list()?;
                continue;
            };
            frame.next += 1;
            let dot = frame.dot.clone();
            self.spend(1)?;
            self.node(node, dot)?;
        }
        Ok(())
    }

    /// Ends the innermost list.
    fn end_list(&mut self) -> ExecResult<()> {
        let Some(mut frame) = self.frames.pop() else { return Ok(()) };
        match &mut frame.kind {
            FrameKind::Block => self.variables.truncate(frame.variables),
            FrameKind::Template { caller, variables } => {
                self.variables.truncate(frame.variables);
                self.first_variable = *variables;
                self.tree = caller;
                self.template_depth -= 1;
            }
            FrameKind::Range(range) => {
                self.variables.truncate(range.variables);
                match range.items.get(range.next) {
                    Some((key, value)) => {
                        range.next += 1;
                        self.spend(1)?;
                        self.set_range_variables(range.pipe, key, &value)?;
                        frame.dot = value;
                        frame.next = 0;
                        self.frames.push(frame);
                    }
                    None => self.variables.truncate(frame.variables),
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, frame: Frame<'t>) -> ExecResult<()> {
        if self.frames.len() == FRAMES_MAX {
            return self.fail(&format!("more than {FRAMES_MAX} blocks within each other"));
        }
        self.frames.push(frame);
        Ok(())
    }

    fn node(&mut self, node: &'t Node, dot: Value) -> ExecResult<()> {
        match node {
            Node::Text(text) => self.write(|out| {
                out.extend_from_slice(text.as_bytes());
                if out.len() > TEXT_BYTES_MAX { Err(TooLong) } else { Ok(()) }
            }),
            Node::Action(pipe) => {
                self.at(Place::Action(pipe));
                let value = self.pipe(&dot, pipe)?;
                if !pipe.variables.is_empty() {
                    return Ok(());
                }
                self.at(Place::Action(pipe));
                self.write(|out| print_value(out, &value))
            }
            Node::If(branch) => {
                let variables = self.variables.len();
                let value = self.pipe(&dot, &branch.pipe)?;
                self.branch(branch, value.is_true(), dot.clone(), dot, variables)
            }
            Node::With(branch) => {
                let variables = self.variables.len();
                let value = self.pipe(&dot, &branch.pipe)?;
                self.branch(branch, value.is_true(), value, dot, variables)
            }
            Node::Range(branch) => self.range(branch, dot),
            Node::Template(call) => self.call_template(call, &dot),
            Node::Break => {
                if let Some(frame) = self.leave_to_range() {
                    self.variables.truncate(frame.variables);
                }
                Ok(())
            }
            Node::Continue => {
                if let Some(mut frame) = self.leave_to_range() {
                    frame.next = frame.nodes.len();
                    self.frames.push(frame);
                }
                Ok(())
            }
        }
    }

    fn write(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), TooLong>) -> ExecResult<()> {
        let before = self.out.len();
        if let Err(e) = write(&mut self.out) {
            return self.fail(&e.to_string());
        }
        self.spend((self.out.len() - before) / BYTES_PER_UNIT)
    }

    fn branch(
        &mut self,
        branch: &'t Branch,
        truth: bool,
        dot: Value,
        outer: Value,
        variables: usize,
    ) -> ExecResult<()> {
        let (nodes, dot) = match (truth, &branch.otherwise) {
            (true, _) => (&branch.body, dot),
            (false, Some(otherwise)) => (otherwise, outer),
            (false, None) => {
                self.variables.truncate(variables);
                return Ok(());
            }
        };
        self.push(Frame { nodes, next: 0, dot, variables, kind: FrameKind::Block })
    }

    /// Leaves all lists up to the innermost `range` and returns that. The parser only allows `break` and `continue`
    /// inside of one.
    fn leave_to_range(&mut self) -> Option<Frame<'t>> {
        while let Some(frame) = self.frames.pop() {
            if matches!(frame.kind, FrameKind::Range(_)) {
                return Some(frame);
            }
        }
        None
    }

    fn range(&mut self, branch: &'t Branch, dot: Value) -> ExecResult<()> {
        let variables = self.variables.len();
        let value = self.pipe(&dot, &branch.pipe)?;
        let value = value.indirect();
        let items = match value {
            Value::Int(..) | Value::Uint(..) if branch.pipe.variables.len() > 1 => {
                return self.error("can't use %v to iterate over more than one variable", std::slice::from_ref(value));
            }
            Value::Int(_, n) => Items::Count(value.clone(), u64::try_from(*n).unwrap_or(0)),
            Value::Uint(_, n) => Items::Count(value.clone(), *n),
            Value::Slice(slice) => Items::Slice(slice.clone()),
            Value::Labels(labels) => {
                Items::Entries(labels.iter().map(|(name, value)| (Value::text(name), Value::text(value))).collect())
            }
            Value::Map(map) => {
                let entry = |(key, value): (&Text, &Value)| {
                    (Value::Text(crate::value::Type::String, key.clone()), Value::any(value.clone()))
                };
                Items::Entries(map.entries.iter().map(entry).collect())
            }
            Value::Invalid => Items::Entries(Vec::new()),
            other => return self.error("range can't iterate over %v", std::slice::from_ref(other)),
        };
        if items.get(0).is_none() {
            return self.branch(branch, false, Value::Invalid, dot, variables);
        }
        let range = Range { pipe: &branch.pipe, items, next: 0, variables: self.variables.len() };
        // The frame starts at the end of the list, which starts the first iteration.
        let nodes = branch.body.as_slice();
        self.push(Frame { nodes, next: nodes.len(), dot, variables, kind: FrameKind::Range(Box::new(range)) })
    }

    fn set_range_variables(&mut self, pipe: &'t Pipe, key: Value, value: &Value) -> ExecResult<()> {
        let (first, second) = match pipe.variables.as_slice() {
            [] => return Ok(()),
            [name] => ((name, value.clone()), None),
            [first, second, ..] => ((first, key), Some((second, value.clone()))),
        };
        let declared = self.variables.len() - pipe.variables.len();
        for (at, (name, value)) in std::iter::once(first).chain(second).enumerate() {
            if pipe.assigns {
                self.assign(name, value)?;
            } else {
                self.variables[declared + at].value = value;
            }
        }
        Ok(())
    }

    fn call_template(&mut self, call: &'t Call, dot: &Value) -> ExecResult<()> {
        self.at(Place::Call(call));
        let Some(tree) = self.source.trees.get(&call.name) else {
            return self.error("template %q not defined", &[Value::text(&call.name)]);
        };
        if self.template_depth == TEMPLATE_DEPTH_MAX {
            return self.error("exceeded maximum template depth (%v)", &[Value::count(TEMPLATE_DEPTH_MAX)]);
        }
        let dot = match &call.pipe {
            Some(pipe) => self.pipe(dot, pipe)?,
            None => Value::Invalid,
        };
        let kind = FrameKind::Template { caller: self.tree, variables: self.first_variable };
        // Variables declared in the call stay visible to the caller.
        let variables = self.variables.len();
        self.first_variable = variables;
        self.variables.push(Variable { name: "$", value: dot.clone() });
        self.tree = tree;
        self.template_depth += 1;
        self.push(Frame { nodes: &tree.body, next: 0, dot, variables, kind })
    }

    fn assign(&mut self, name: &str, value: Value) -> ExecResult<()> {
        let first = self.first_variable;
        match self.variables[first..].iter_mut().rev().find(|variable| variable.name == name) {
            Some(variable) => {
                variable.value = value;
                Ok(())
            }
            None => self.error("undefined variable: %s", &[Value::text(name)]),
        }
    }

    fn variable(&mut self, name: &str) -> ExecResult<Value> {
        let variables = &self.variables[self.first_variable..];
        match variables.iter().rev().position(|variable| variable.name == name) {
            Some(back) => {
                let value = variables[variables.len() - 1 - back].value.clone();
                self.spend(back / BYTES_PER_UNIT)?;
                Ok(value)
            }
            None => self.error("undefined variable: %s", &[Value::text(name)]),
        }
    }

    /// Evaluates a pipeline. Its variables exist until the end of the block.
    pub(crate) fn pipe(&mut self, dot: &Value, pipe: &'t Pipe) -> ExecResult<Value> {
        self.at(Place::Pipe(pipe));
        let mut value = None;
        for command in &pipe.commands {
            self.spend(1)?;
            let result = self.command(dot, command, value)?;
            value = Some(match result {
                Value::Any(inner) => inner.as_ref().clone(),
                other => other,
            });
        }
        let value = value.unwrap_or(Value::Invalid);
        for name in &pipe.variables {
            if pipe.assigns {
                self.assign(name, value.clone())?;
            } else {
                self.variables.push(Variable { name, value: value.clone() });
            }
        }
        Ok(value)
    }

    /// Evaluates a command. `last` is the result of the previous command, and becomes the last argument.
    fn command(&mut self, dot: &Value, command: &'t Command, last: Option<Value>) -> ExecResult<Value> {
        let (first, args) = command.words.split_first().expect("a command has a word");
        match &first.term {
            Term::Function(function) => {
                self.at(Place::Operand(first));
                return self.call_function(dot, function, Place::Command(command), args, last);
            }
            Term::Pipe(pipe) => {
                self.not_a_function(first, args, last.as_ref())?;
                return self.pipe(dot, pipe);
            }
            Term::Field(_) | Term::Variable(..) | Term::Chain(..) => return self.chain(dot, first, args, last),
            _ => {}
        }
        self.at(Place::Operand(first));
        self.not_a_function(first, args, last.as_ref())?;
        match &first.term {
            Term::Dot => Ok(dot.clone()),
            Term::Nil => self.fail("nil is not a command"),
            _ => self.constant(first),
        }
    }

    fn not_a_function(&self, first: &Operand, args: &[Operand], last: Option<&Value>) -> ExecResult<()> {
        if args.is_empty() && last.is_none() {
            return Ok(());
        }
        self.error("can't give argument to non-function %s", &[Value::text(first.to_string())])
    }

    /// Evaluates a literal without an expected type.
    pub(crate) fn constant(&mut self, operand: &'t Operand) -> ExecResult<Value> {
        self.at(Place::Operand(operand));
        let number = match &operand.term {
            Term::Bool(b) => return Ok(Value::Bool(*b)),
            Term::Text(_, text) => return Ok(Value::Text(crate::value::Type::String, text.clone())),
            Term::Number(number) => number,
            _ => return self.error("can't evaluate command %q", &[Value::text(operand.to_string())]),
        };
        let text = &*number.text;
        let is_hex = text.len() > 2
            && text.starts_with(['0'])
            && text[1..].starts_with(['x', 'X'])
            && !text.contains(['p', 'P']);
        let is_float = !is_hex && !text.starts_with('\'') && text.contains(['.', 'e', 'E', 'p', 'P']);
        match (number.complex, number.float, number.int) {
            (Some((re, im)), _, _) => Ok(Value::Complex(re, im)),
            (_, Some(float), _) if is_float => Ok(Value::Float(float)),
            (_, _, Some(int)) => Ok(Value::int(int)),
            _ => self.error("%s overflows int", &[Value::text(text)]),
        }
    }

    /// Evaluates `.a.b`, `$x.a.b` or `(pipe).a.b`. Only the last field receives the arguments.
    pub(crate) fn chain(
        &mut self,
        dot: &Value,
        operand: &'t Operand,
        args: &'t [Operand],
        last: Option<Value>,
    ) -> ExecResult<Value> {
        self.at(Place::Operand(operand));
        let (mut receiver, fields) = match &operand.term {
            Term::Field(fields) => (dot.clone(), fields),
            Term::Variable(name, fields) => {
                let value = self.variable(name)?;
                if fields.is_empty() {
                    self.not_a_function(operand, args, last.as_ref())?;
                    return Ok(value);
                }
                (value, fields)
            }
            Term::Chain(of, fields) => (self.argument(dot, None, of)?, fields),
            _ => return self.constant(operand),
        };
        let Some((final_field, fields)) = fields.split_last() else { return Ok(receiver) };
        for field in fields {
            receiver = self.field(dot, field, operand, &[], None, &receiver)?;
        }
        self.field(dot, final_field, operand, args, last, &receiver)
    }

    /// Evaluates `receiver.name`: a method, a struct field or a map entry.
    fn field(
        &mut self,
        dot: &Value,
        name: &'t str,
        operand: &'t Operand,
        args: &'t [Operand],
        last: Option<Value>,
        receiver: &Value,
    ) -> ExecResult<Value> {
        let name_value = || Value::text(name);
        if matches!(receiver, Value::Invalid) {
            if self.source.missing_key == MissingKey::Error {
                return self.error("nil data; no entry for key %q", &[name_value()]);
            }
            return Ok(Value::Invalid);
        }
        let type_name = || Value::text(receiver.type_name());
        let value = receiver.indirect();
        if matches!(value, Value::Invalid) {
            return self.error("nil pointer evaluating %s.%s", &[type_name(), name_value()]);
        }
        if let Some(method) = crate::methods::find(value, name) {
            return self.call_method(dot, value, name, &method, operand, args, last);
        }
        let has_args = !args.is_empty() || last.is_some();
        if let Some(field) = call::struct_field(value, name) {
            if matches!(value, Value::Time(_)) {
                return self.error("%s is an unexported field of struct type %s", &[name_value(), type_name()]);
            }
            if has_args {
                return self.error("%s has arguments but cannot be invoked as function", &[name_value()]);
            }
            return Ok(field);
        }
        let found = match value {
            Value::Labels(_) | Value::Map(_) if has_args => {
                return self.error("%s is not a method but has arguments", &[name_value()]);
            }
            Value::Labels(labels) => labels.get(name).map(Value::text),
            Value::Map(map) => map.entries.get(name.as_bytes()).map(|value| Value::any(value.clone())),
            _ => return self.error("can't evaluate field %s in type %s", &[name_value(), type_name()]),
        };
        match (found, self.source.missing_key, value) {
            (Some(found), _, _) => Ok(found),
            (None, MissingKey::Zero, Value::Labels(_)) => Ok(Value::text("")),
            (None, MissingKey::Zero, _) => Ok(Value::any(Value::Invalid)),
            (None, MissingKey::Invalid, _) => Ok(Value::Invalid),
            (None, MissingKey::Error, _) => self.error("map has no entry for key %q", &[name_value()]),
        }
    }
}
