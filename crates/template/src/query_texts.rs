//! Finds the texts from which a template may build its queries.

use crate::nodes::{Node, Pipe, Term};

#[derive(Default)]
pub(crate) struct QueryTexts {
    pub(crate) has_query: bool,
    pub(crate) texts: Vec<String>,
}

/// The parser limits the depth of the recursion.
impl QueryTexts {
    pub(crate) fn add_nodes(&mut self, nodes: &[Node]) {
        for node in nodes {
            match node {
                Node::Action(pipe) => self.add_pipe(pipe),
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    self.add_pipe(&branch.pipe);
                    self.add_nodes(&branch.body);
                    self.add_nodes(branch.otherwise.as_deref().unwrap_or_default());
                }
                Node::Template(call) => {
                    if let Some(pipe) = &call.pipe {
                        self.add_pipe(pipe);
                    }
                }
                Node::Text(_) | Node::Break | Node::Continue => {}
            }
        }
    }

    fn add_pipe(&mut self, pipe: &Pipe) {
        for word in pipe.commands.iter().flat_map(|command| &command.words) {
            self.add_term(&word.term);
        }
    }

    fn add_term(&mut self, term: &Term) {
        match term {
            Term::Text(_, text) => self.texts.push(String::from_utf8_lossy(text).into_owned()),
            Term::Function(function) => self.has_query |= function.name == "query",
            Term::Pipe(pipe) => self.add_pipe(pipe),
            Term::Chain(of, _) => self.add_term(&of.term),
            Term::Dot | Term::Nil | Term::Bool(_) | Term::Number(_) | Term::Field(_) | Term::Variable(..) => {}
        }
    }
}
