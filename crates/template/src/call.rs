//! Calls functions and methods: checks the number of arguments and converts them to the parameter types.

use crate::execute::{ExecResult, Interpreter, Place};
use crate::functions::{Call, Function};
use crate::literal::Number;
use crate::methods::Method;
use crate::nodes::{Operand, Term};
use crate::value::{Slice, Type, Value};

/// The value of a struct field.
pub(crate) fn struct_field(of: &Value, name: &str) -> Option<Value> {
    match (of, name) {
        (Value::Alert(alert), "Labels") => Some(Value::Labels(alert.labels.clone())),
        (Value::Alert(alert), "ExternalLabels") => Some(Value::Labels(alert.external_labels.clone())),
        (Value::Alert(alert), "ExternalURL") => Some(Value::Text(Type::String, alert.external_url.clone())),
        (Value::Alert(alert), "Value") => Some(Value::any(alert.value.clone())),
        (Value::Sample(sample), "Labels") => Some(Value::Labels(sample.labels.clone().into())),
        (Value::Alert(_), _) => None,
        (of, name) => of.fields().into_iter().find(|(known, _)| *known == name).map(|(_, value)| value),
    }
}

impl<'t> Interpreter<'t, '_, '_> {
    /// Calls a function. Errors of the function name `place`.
    pub(crate) fn call_function(
        &mut self,
        dot: &Value,
        function: &'static Function,
        place: Place<'t>,
        args: &'t [Operand],
        last: Option<Value>,
    ) -> ExecResult<Value> {
        self.check_count(
            function.name,
            function.parameters.len(),
            function.rest.is_some(),
            args.len(),
            last.is_some(),
        )?;
        let stops_at = match function.call {
            Call::And => false,
            Call::Or => true,
            Call::Plain(call) => {
                let mut values = self.arguments(dot, function.parameters, function.rest, args, last)?;
                if function.name == "call" {
                    // Go's error contains the callee as written.
                    let written = args.first().map_or_else(|| written(&values[0]), Operand::to_string);
                    values.insert(0, Value::text(written));
                }
                return self.returned(function.name, place, |machine| call(machine.context, &values));
            }
        };
        let mut value = Value::Invalid;
        for arg in args {
            value = self.argument(dot, Some(Type::Reflect), arg)?;
            if value.is_true() == stops_at {
                return Ok(value);
            }
        }
        Ok(last.unwrap_or(value))
    }

    #[expect(clippy::too_many_arguments, reason = "what Go's function of this kind knows")]
    pub(crate) fn call_method(
        &mut self,
        dot: &Value,
        receiver: &Value,
        name: &str,
        method: &Method,
        operand: &'t Operand,
        args: &'t [Operand],
        last: Option<Value>,
    ) -> ExecResult<Value> {
        self.check_count(name, method.parameters.len(), false, args.len(), last.is_some())?;
        if let Some(why) = method.rejection {
            return self.error("%w", &[Value::text(why)]);
        }
        let values = self.arguments(dot, method.parameters, None, args, last)?;
        self.returned(name, Place::Operand(operand), |_| (method.call)(receiver, &values))
    }

    fn returned(
        &mut self,
        name: &str,
        place: Place<'t>,
        call: impl FnOnce(&mut Self) -> Result<Value, String>,
    ) -> ExecResult<Value> {
        call(self).or_else(|e| {
            self.at(place);
            self.error("error calling %s: %w", &[Value::text(name), Value::text(e)])
        })
    }

    fn check_count(&self, name: &str, fixed: usize, has_rest: bool, args: usize, has_last: bool) -> ExecResult<()> {
        let given = args + usize::from(has_last);
        let name = Value::text(name);
        if has_rest {
            if given < fixed {
                let counts = [name, Value::count(fixed), Value::count(args)];
                return self.error("wrong number of args for %s: want at least %d got %d", &counts);
            }
        } else if given != fixed {
            let counts = [name, Value::count(fixed), Value::count(given)];
            return self.error("wrong number of args for %s: want %d got %d", &counts);
        }
        Ok(())
    }

    fn arguments(
        &mut self,
        dot: &Value,
        parameters: &[Type],
        rest: Option<Type>,
        args: &'t [Operand],
        last: Option<Value>,
    ) -> ExecResult<Vec<Value>> {
        let kind = |at: usize| parameters.get(at).copied().or(rest);
        let mut values = Vec::with_capacity(args.len() + 1);
        for (at, arg) in args.iter().enumerate() {
            values.push(self.argument(dot, kind(at), arg)?);
        }
        if let Some(last) = last {
            values.push(self.convert(last, kind(args.len()))?);
        }
        Ok(values)
    }

    /// Evaluates an argument for a parameter of type `kind`. `None` accepts any type.
    pub(crate) fn argument(&mut self, dot: &Value, kind: Option<Type>, arg: &'t Operand) -> ExecResult<Value> {
        self.at(Place::Operand(arg));
        self.spend(1)?;
        let value = match &arg.term {
            Term::Dot => dot.clone(),
            Term::Nil => {
                return match kind {
                    Some(kind) if !kind.can_be_nil() => {
                        self.error("cannot assign nil to %s", &[Value::text(kind.name())])
                    }
                    kind => Ok(nil(kind)),
                };
            }
            Term::Field(_) | Term::Variable(..) | Term::Chain(..) => self.chain(dot, arg, &[], None)?,
            Term::Pipe(pipe) => self.pipe(dot, pipe)?,
            Term::Function(function) => self.call_function(dot, function, Place::Operand(arg), &[], None)?,
            Term::Bool(_) | Term::Number(_) | Term::Text(..) => return self.literal(kind, arg),
        };
        self.convert(value, kind)
    }

    /// Converts a literal to the type of the parameter.
    fn literal(&mut self, kind: Option<Type>, arg: &'t Operand) -> ExecResult<Value> {
        let number = |value: fn(&Number, Type) -> Option<Value>, kind: Type| match &arg.term {
            Term::Number(number) => value(number, kind),
            _ => None,
        };
        let (value, expected) = match kind {
            None | Some(Type::Any | Type::Reflect) => return self.constant(arg),
            Some(Type::String) => {
                let text = if let Term::Text(_, text) = &arg.term { Some(text) } else { None };
                (text.map(|text| Value::Text(Type::String, text.clone())), "string")
            }
            Some(kind @ (Type::Int | Type::Int64 | Type::Duration)) => {
                (number(|number, kind| number.int.map(|n| Value::Int(kind, n)), kind), "integer")
            }
            Some(kind) => {
                let args = [Value::text(arg.to_string()), Value::text(kind.name())];
                return self.error("can't handle %s for arg of type %s", &args);
            }
        };
        match value {
            Some(value) => Ok(value),
            None => self.error(&format!("expected {expected}; found %s"), &[Value::text(arg.to_string())]),
        }
    }

    /// Converts a value to the type `kind`, if possible.
    fn convert(&self, value: Value, kind: Option<Type>) -> ExecResult<Value> {
        let Some(kind) = kind else { return Ok(value) };
        let Some(given) = value.kind() else {
            if kind.can_be_nil() {
                return Ok(nil(Some(kind)));
            }
            return self.error("invalid value; expected %s", &[Value::text(kind.name())]);
        };
        if given == kind || matches!(kind, Type::Any | Type::Reflect) {
            return Ok(value);
        }
        let inner = value.inner();
        if inner.kind() == Some(kind) {
            return Ok(inner.clone());
        }
        let value = if matches!(inner, Value::Invalid) { &value } else { inner };
        if let Value::Pointer(to) = value
            && to.kind() == Some(kind)
        {
            return Ok(to.as_ref().clone());
        }
        let types = [Value::text(kind.name()), Value::text(value.type_name())];
        self.error("wrong type for value; expected %s; got %s", &types)
    }
}

/// The value of `nil` for a parameter.
fn nil(kind: Option<Type>) -> Value {
    match kind {
        Some(kind) if kind.is_slice() => Value::Slice(Slice::new(kind, Vec::new())),
        _ => Value::Invalid,
    }
}

/// Formats a value like Go's `reflect.Value.String`.
fn written(value: &Value) -> String {
    match value {
        Value::Text(_, text) => crate::functions::lossy(text).into_owned(),
        Value::Invalid => "<invalid Value>".to_owned(),
        other => format!("<{} Value>", other.type_name()),
    }
}
