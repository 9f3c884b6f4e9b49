//! Parsed templates.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};

use regexp::Regexp;

use crate::environment::{AlertData, Environment};
use crate::error::{ExpandError, ParseError};
use crate::execute::{self, Context};
use crate::functions::lossy;
use crate::limits::BYTES_PER_UNIT;
use crate::nodes::Tree;
use crate::parser;
use crate::query_texts::QueryTexts;
use crate::value::{Alert, Text, Value};

/// Declares `$labels` and the other variables at the start of each template of an alert.
const ALERT_VARIABLES: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                               {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// The template of a label or annotation. Threads can share it.
#[derive(Debug)]
pub struct Template {
    pub(crate) name: String,
    content: Content,
    /// The value of missing map keys.
    pub(crate) missing_key: MissingKey,
    /// The cache of compiled expressions. The last one was added most recently.
    pub(crate) regexps: Mutex<Vec<Regexp>>,
}

#[derive(Debug)]
enum Content {
    /// A text without actions.
    Plain(Box<str>),
    /// All templates by name, and the text.
    Trees(HashMap<Text, Tree>, Box<str>),
}

/// Go's option `missingkey`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MissingKey {
    /// The zero value of the type, as in Prometheus.
    #[default]
    Zero,
    #[cfg_attr(not(test), expect(dead_code, reason = "only cases of tests ask for Go's default"))]
    Invalid,
    Error,
}

impl Template {
    /// Parses a template whose `.` is the data of an alert. Errors contain `name`.
    pub fn parse(name: &str, text: &str) -> Result<Template, ParseError> {
        let content = if text.contains("{{") {
            Content::Trees(parser::parse(name, text)?, text.into())
        } else {
            Content::Plain(text.into())
        };
        Ok(Template { name: name.to_owned(), content, missing_key: MissingKey::default(), regexps: Mutex::default() })
    }

    /// Memory of the regular expressions that expansions have compiled and cached.
    pub fn regexp_bytes(&self) -> usize {
        self.regexps.lock().unwrap_or_else(PoisonError::into_inner).iter().map(Regexp::memory).sum()
    }

    pub fn clear_regexps(&self) {
        self.regexps.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Parses the template of a label or annotation of the alerting rule `alert`. It has the variables `$labels`,
    /// `$externalLabels`, `$externalURL` and `$value`. As in Prometheus, errors contain the name `__alert_` with the
    /// name of the rule.
    pub fn for_alert(alert: &str, text: &str) -> Result<Template, ParseError> {
        let name = format!("__alert_{alert}");
        if text.contains("{{") {
            Template::parse(&name, &format!("{ALERT_VARIABLES}{text}"))
        } else {
            Template::parse(&name, text)
        }
    }

    /// All quoted texts in its actions, if it calls `query`.
    pub fn query_texts(&self) -> Vec<String> {
        let Content::Trees(trees, _) = &self.content else { return Vec::new() };
        let mut found = QueryTexts::default();
        for tree in trees.values() {
            found.add_nodes(&tree.body);
        }
        if found.has_query { found.texts } else { Vec::new() }
    }

    /// Expands the template for an alert.
    pub fn expand(&self, data: &AlertData, environment: &Environment<'_>) -> Result<String, ExpandError> {
        self.expand_counting(data, environment, &mut 0)
    }

    /// Like [`Template::expand`], but adds the work to `steps`, even if it fails. A step takes about 0.1 µs.
    pub fn expand_counting(
        &self,
        data: &AlertData,
        environment: &Environment<'_>,
        steps: &mut usize,
    ) -> Result<String, ExpandError> {
        if let Content::Plain(text) = &self.content {
            *steps += text.len() / BYTES_PER_UNIT;
            return Ok(text.as_ref().to_owned());
        }
        let alert = Alert {
            labels: data.labels.clone(),
            external_labels: data.external_labels.clone(),
            external_url: environment.external_url.as_str().as_bytes().into(),
            value: Value::from_sample(&data.value),
        };
        self.execute(Value::Alert(Rc::new(alert)), environment, steps)
    }

    /// Expands the template with any value as `.`.
    pub(crate) fn execute(
        &self,
        dot: Value,
        environment: &Environment<'_>,
        steps: &mut usize,
    ) -> Result<String, ExpandError> {
        let (trees, text) = match &self.content {
            Content::Plain(text) => return Ok(text.as_ref().to_owned()),
            Content::Trees(trees, text) => (trees, text),
        };
        let mut context = Context::new(*environment, &self.regexps);
        let source = execute::Source { name: &self.name, text, trees, missing_key: self.missing_key };
        let result = execute::execute(&source, dot, &mut context);
        *steps += context.spent() + result.as_ref().map_or_else(String::len, Vec::len) / BYTES_PER_UNIT;
        match result {
            Ok(out) => Ok(String::from_utf8(out).unwrap_or_else(|e| lossy(e.as_bytes()).into_owned())),
            Err(text) => Err(ExpandError { name: self.name.clone(), text }),
        }
    }
}
