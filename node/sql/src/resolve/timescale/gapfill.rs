//! `time_bucket_gapfill`. The query groups by plain buckets in a subquery, which the planner pushes down like any other.
//!
//! The queries around it read the groups only once: the first group of each series is repeated for all buckets of the
//! range, and a copy stays where the series has no group.

use raftduck_model::ident::quote;

use super::bucket::{Buckets, Scale};
use super::groups::{Groups, columns, is_late};
use super::range::{End, Range};
use super::{Relations, arguments, given, invalid, own_exprs, refuse_gap_filling};
use crate::ast::{Expr, ExprKind, GroupMode, LiteralKind, Modifier, OrderBy, OrderItem, Query, Select, Visit};
use crate::check::CheckError;
use crate::functions::is_text_type;
use crate::node::{reference, subquery};
use crate::resolve::{Environment, Resolver};

/// The limit of the buckets in a range, times the number of series.
const MAX_BUCKETS: u64 = 10_000_000;

/// The start of bucket number `__step`. Days and months are added in UTC, whatever the session's time zone is.
const TIME_AT_STEP: &str =
    "__first + to_microseconds(epoch_us(make_timestamp(epoch_us(__first)) + __step * $width) - epoch_us(__first))";
const INTEGER_AT_STEP: &str = "__first::HUGEINT + __step::HUGEINT * $width";
/// Steps by the zone's clocks alternate with even ones, which find the buckets of an hour that those show twice.
const ZONED_AT_STEP: &str = "if(__step % 2 = 0, __first + to_microseconds(__step // 2 * epoch_us($width)),
    timezone($zone, timezone($zone, __first) + __step // 2 * $width))";

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn gapfill(&mut self, query: &mut Select, relations: &Relations) -> Result<(), E::Error> {
        let Some(mut groups) = Groups::of(query, relations, self.unique_name())? else {
            return Ok(refuse_gap_filling(query)?);
        };
        let call = groups.call.clone();
        let Arguments { width, time, scale, start, finish } = Arguments::of(&call, relations)?;
        let range = Range { query, relations, call: &call, time: &time };
        let (starts, finishes) = (range.bounds(End::Start, start)?, range.bounds(End::Finish, finish)?);
        let buckets = self.buckets(width, scale)?;
        let start = self.end_of_range(End::Start, &starts, &buckets)?;
        let finish = self.end_of_range(End::Finish, &finishes, &buckets)?;

        let mut rest = groups.take_rest(query)?;
        refuse_gap_filling(&mut rest)?;
        let mut grouped = grouped(std::mem::take(query), &groups);
        let bucket = self.bucket(&buckets, time, None, None)?;
        own_exprs(grouped.roots_mut(), &mut |node| {
            if relations.are_same(node, &call) {
                node.kind = bucket.kind.clone();
            }
            Ok::<_, CheckError>(())
        })?;
        refuse_gap_filling(&mut grouped)?;

        let rows = self.with_gaps(grouped, &groups, &buckets, &start, &finish)?;
        let mut rows = self.filled(rows, &groups, &buckets)?;
        // TimescaleDB returns one series after the other, and queries rely on that, also in `OVER ()`.
        let order = |column: &dyn Fn(&str) -> Expr| {
            let names = columns("__key", groups.keys.len()).into_iter().chain(["__time".to_owned()]);
            let items = names.map(|name| OrderItem { expr: column(&name), ..OrderItem::default() }).collect();
            OrderBy { items, ..OrderBy::default() }
        };
        if rest.has_outside_subqueries(Expr::is_window)
            && let Some(modifiers) = rows.modifiers_mut()
        {
            modifiers.push(order(&reference).into());
        }
        if !rest.modifiers.iter().any(Modifier::is_order) {
            let position = rest.modifiers.iter().filter(|modifier| modifier.is_distinct()).count();
            rest.modifiers.insert(position, order(&|name| groups.column(name)).into());
        }
        *query = Select { from: subquery(rows, &groups.alias, Vec::new()), ..rest };
        Ok(())
    }

    /// A row for each group and each gap. `__first` is the first bucket of the range.
    fn with_gaps(
        &mut self,
        grouped: Select,
        groups: &Groups<'_>,
        buckets: &Buckets,
        start: &Expr,
        finish: &Expr,
    ) -> Result<Query, E::Error> {
        let width = &buckets.width;
        // Months and days differ in length, so there are some more steps than buckets.
        let (sample, steps_per_bucket) = match &buckets.scale {
            Scale::Integers => (self.expr_with(INTEGER_AT_STEP, &[("width", width)])?, "1"),
            Scale::Times => (self.expr_with(TIME_AT_STEP, &[("width", width)])?, "1.1"),
            Scale::Zoned(zone) => (self.expr_with(ZONED_AT_STEP, &[("width", width), ("zone", zone)])?, "2.2"),
        };
        let gap = match buckets.scale {
            Scale::Zoned(_) => self.bucket(buckets, reference("__sample"), None, None)?,
            Scale::Integers | Scale::Times => reference("__sample"),
        };
        let first = self.bucket(buckets, reference("__start"), None, None)?;

        let (keys, values) = (columns("__key", groups.keys.len()), columns("__value", groups.values.len()));
        let series = groups.series();
        let listed = |names: &[String]| names.iter().map(|name| format!("{name}, ")).collect::<Vec<_>>().concat();
        let (key_list, value_list) = (listed(&keys), listed(&values));
        let own_names = groups.keys.iter().zip(&keys).filter(|(key, _)| key.is_column());
        let own_names = own_names.map(|(key, name)| format!("{name} AS {}", quote(key.column_name())));
        let in_groups = values.iter().map(|name| format!("if(__step < 0, {name}, NULL) AS {name}"));
        let outputs = listed(&own_names.chain(in_groups).collect::<Vec<_>>());
        // Without keys, there is one series even if there is no group.
        let only_series = match keys.is_empty() {
            true => format!("UNION ALL SELECT {}NULL, 0", "NULL, ".repeat(values.len())),
            false => String::new(),
        };
        // Step -1 is the group itself.
        let sql = format!(
            "SELECT {key_list}{outputs}__first, __step < 0 AS __is_group, cast_to_type(__at, __bucket) AS __time
            FROM (
                SELECT *, CASE
                    WHEN __step >= 0 THEN $gap
                    WHEN __bucket IS NULL THEN error('time_bucket_gapfill: a time is NULL')
                    ELSE __bucket
                END AS __at
                FROM (SELECT *, $sample AS __sample FROM (
                    SELECT *, unnest(range(__first_step, CASE
                        WHEN __rank > 1 THEN 0
                        WHEN __buckets IS NULL
                            THEN error('time_bucket_gapfill: the width, start and finish must not be NULL or infinite')
                        WHEN __buckets * __series > {MAX_BUCKETS}
                            THEN error('time_bucket_gapfill fills at most {MAX_BUCKETS} buckets in all series: widen them, or shorten the range')
                        ELSE (greatest(__buckets, 0) * {steps_per_bucket} + 8)::BIGINT
                    END)) AS __step
                    FROM (
                        SELECT *, $first AS __first, ceil((__finish - $start_position) / $length) AS __buckets,
                            count(*) FILTER (WHERE __rank = 1) OVER () AS __series
                        FROM (
                            SELECT *, $start AS __start, $finish AS __finish, row_number() OVER ({series}) AS __rank
                            FROM (SELECT {key_list}{value_list}__bucket, -1 AS __first_step FROM __groups {only_series})
                        )
                    )
                ))
            )
            WHERE __step < 0 OR $position < __finish
            QUALIFY row_number() OVER (PARTITION BY {key_list}__time ORDER BY __step) = 1"
        );
        let [finish, start_position, length, position] =
            [finish.clone(), reference("__start"), width.clone(), reference("__at")].map(|it| buckets.position(it));
        let parameters = [
            ("gap", &gap),
            ("sample", &sample),
            ("first", &first),
            ("start_position", &start_position),
            ("length", &length),
            ("start", start),
            ("finish", &finish),
            ("position", &position),
        ];
        let mut rows = self.query_with(&sql, &parameters)?;
        let mut grouped = Some(grouped);
        rows.visit_relations(|relation| {
            if let Some(grouped) = grouped.take_if(|_| relation.is_table("__groups")) {
                *relation = subquery(grouped, "", Vec::new());
            }
        });
        Ok(rows)
    }
}

struct Arguments {
    width: Expr,
    time: Expr,
    scale: Scale,
    start: Option<Expr>,
    finish: Option<Expr>,
}

impl Arguments {
    fn of(call: &Expr, relations: &Relations) -> Result<Self, CheckError> {
        let has_integers = relations.has_integers(call);
        let [width, time, zone, start, finish] = if !has_integers && has_zone(call) {
            arguments(call, ["bucket_width", "ts", "timezone", "start", "finish"])?
        } else {
            let [width, time, start, finish] = arguments(call, ["bucket_width", "ts", "start", "finish"])?;
            [width, time, None, start, finish]
        };
        let (width, time) = width.zip(time).ok_or_else(|| invalid(call, "it needs a width and a time"))?;
        if !zone.iter().chain([&width]).all(|value| relations.is_fixed(value)) {
            return Err(invalid(call, "the width and the time zone must not depend on the rows"));
        }
        let scale = if has_integers { Scale::Integers } else { zone.map_or(Scale::Times, Scale::Zoned) };
        Ok(Self { width, time, scale, start: given(start), finish: given(finish) })
    }
}

/// Whether the call has a time zone, which may be where others have their start. DuckDB refuses a wrong choice.
fn has_zone(call: &Expr) -> bool {
    let all = call.as_call().map_or(&[][..], |call| call.arguments.as_slice());
    let is_named = |name: &str| all.iter().any(|argument| argument.name.eq_ignore_ascii_case(name));
    let is_zone = |third: &Expr| match &third.kind {
        ExprKind::Constant(constant) if constant.literal.kind == LiteralKind::String => {
            !constant.literal.text.trim_start().starts_with(|first: char| first.is_ascii_digit())
        }
        ExprKind::Cast(cast) => is_text_type(&cast.to),
        // These may have any type, and a start rarely comes without a finish.
        ExprKind::Parameter(_) | ExprKind::Case(_) | ExprKind::Operator(_) => all.len() == 3,
        _ => third.calls("current_setting"),
    };
    let third = all.get(2).filter(|third| third.name.is_empty());
    is_named("timezone") || third.is_some_and(|third| all.len() == 5 || is_named("start") || is_zone(&third.expr))
}

/// The query up to its HAVING, with the columns that [`Groups`] describes.
fn grouped(mut query: Select, groups: &Groups<'_>) -> Select {
    let named = |prefix: &str, all: &[Expr]| -> Vec<Expr> {
        all.iter().zip(columns(prefix, all.len())).map(|(value, name)| value.clone().named(&name)).collect()
    };
    let items = [named("__key", &groups.keys), named("__value", &groups.values)].concat();
    let written = std::mem::replace(&mut query.items, items);
    query.items.push(groups.call.clone().named("__bucket"));
    query.group_by = groups.group_by.iter().chain([&groups.call]).cloned().collect();
    (query.group_sets, query.group_mode) = (vec![(0..query.group_by.len()).collect()], GroupMode::Standard);
    // DuckDB lets these clauses use the aliases of items.
    for item in written.into_iter().rev().filter(|item| !item.has_outside_subqueries(is_late)) {
        let is_alias = |name: &str| name.eq_ignore_ascii_case(&item.alias);
        if query.has_outside_subqueries(|node| node.unqualified_name().is_some_and(is_alias)) {
            query.items.insert(0, item);
        }
    }
    query
}
