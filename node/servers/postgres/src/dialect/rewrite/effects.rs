//! Calls of functions that change something. Each has to be a column of the result, which then gets its arguments.

use super::{Place, Rewriter};
use crate::dialect::term::{self, Call, Form, Term};
use crate::dialect::{Effect, clause};
use crate::error::{Error, Result};

impl Rewriter<'_, '_> {
    pub(super) fn find_effects(&mut self, statement: &[Term<'_>]) {
        const OTHER: &[&str] = &["except", "intersect", "into", "union"];
        let is_distinct = statement.windows(2).any(|pair| pair[0].is(&["select"]) && pair[1].is(&["distinct"]));
        if !clause::is_query(statement) || is_distinct || statement.iter().any(|term| term.is(OTHER)) {
            return;
        }
        let items = clause::select_list(statement).into_iter().filter_map(|range| statement.get(range));
        // After a star, the positions of the columns are unknown.
        for item in items.take_while(|item| !item.iter().any(|term| term.is(&["*"]))) {
            let effect = match term::single(clause::without_alias(item).0) {
                Some(Term { form: Form::Call(call), offset, .. }) => {
                    Effect::named(call.name.last_part()).inspect(|_| self.state.effect_calls.push(*offset))
                }
                _ => None,
            };
            self.state.translation.effects.push(effect);
        }
    }

    /// The list of a call's arguments, if it has an effect.
    pub(super) fn effect(&mut self, call: &Call<'_>) -> Result<Option<String>> {
        let (name, arguments) = (call.name.last_part(), term::items(&call.arguments));
        let Some(effect) = Effect::named(name) else { return Ok(None) };
        if self.state.effect_calls.binary_search(&call.name.offset).is_err() {
            let refusal = Error::unsupported(format!("{name} is supported only as a column of a SELECT"))
                .hint("call it by itself in the outermost SELECT, before any *, and without DISTINCT, INTO or UNION");
            return if effect == Effect::SetConfig { Ok(None) } else { Err(refusal) };
        }
        let wrong = || Error::new("42883", format!("{name} does not take {} arguments", arguments.len()));
        let mut items = Vec::new();
        for (argument, kind) in arguments.iter().zip(effect.parameters(arguments.len()).ok_or_else(wrong)?) {
            items.push(format!("CAST(CAST({} AS {kind}) AS VARCHAR)", self.value(argument, Place::Value)?));
        }
        Ok(Some(format!("CAST([{}] AS VARCHAR[])", items.join(", "))))
    }
}
