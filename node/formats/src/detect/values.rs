//! Decides how a file writes numbers, dates and missing values. It has one way for each, so a column that shows the way
//! settles the others.

use raftduck_model::ColumnType;

use super::column::{Column, Sign, is_time_name};
use super::infer::InferredType;
use super::{Detected, Purpose, Request};
use crate::error::IngestError;
use crate::format::Format;
use crate::options::{DateFormat, DateOrder, Decimal, ReadOptions};
use crate::parse::local_number;
use crate::parse::local_time::Moment;
use crate::parse::notation::is_numeric;

/// Returns whether any option was added.
pub(super) fn detect(
    columns: &[Column<'_>],
    is_sheet: bool,
    request: Request<'_>,
    found: &mut Detected,
) -> Result<bool, IngestError> {
    let (before, is_literal) = (found.options.clone(), request.is_literal());
    let is_csv = found.format == Format::Csv;
    let typed_if = |may_guess: bool| {
        columns.iter().filter(move |column| column.is_typed() && (may_guess || column.target.is_some()))
    };
    // A string of JSON stays one, unless its column has another type.
    let typed: Vec<_> = typed_if(is_csv && !is_literal).collect();
    if before.decimal.is_none() {
        let separator = found.syntax().separator;
        let numbers = typed_if(is_csv && (!is_literal || separator == b';'));
        let numbers: Vec<_> = numbers.filter(|column| column.target.is_none_or(is_numeric)).collect();
        let decimal = match decimal(&numbers, separator, is_sheet, is_csv) {
            Err(doubt) if is_literal && numbers.iter().all(|column| may_have_fractions(column, separator)) => {
                found.notes.push(format!("a single mark is taken for the decimal mark, though in {doubt}"));
                if separator == b';' { Decimal::Both } else { Decimal::Point }
            }
            decided => decided?,
        };
        // The rest of a partial text has to be read in the same way.
        let is_proven = (request.is_partial || request.purpose == Purpose::Sample)
            && is_csv
            && first(&numbers, Sign::Point).is_some();
        let decorated = first(&numbers, Sign::Decorated);
        found.options.decimal = (decorated.is_some() || is_proven).then_some(decimal);
        let unclear = first(&numbers, Sign::UnclearPoint).or(first(&numbers, Sign::UnclearComma));
        if let Some((_, text)) = unclear.filter(|_| decorated.is_some() && decimal != Decimal::Point).or(decorated)
            && let Some(number) = local_number::standard(text, decimal)
        {
            found.notes.push(format!("numbers are read with `decimal={decimal}`: {text:?} is {number}"));
        }
    }
    if before.date_format.is_none()
        && let Some((_, text)) = first(&typed, Sign::UnclearDate).or(first(&typed, Sign::OrderedDate))
    {
        let order = date_order(&typed)?;
        let date = Moment::parse(text, Some(order)).map(|moment| moment.date.to_string()).unwrap_or_default();
        found.notes.push(format!("dates are read with `date_format={order}`: {text:?} is on {date}"));
        found.options.date_format = Some(DateFormat::Order(order));
    }
    if before.missing.is_empty() && before.null.is_empty() {
        missing(columns, &typed, is_literal, found);
    }
    Ok(found.options != before)
}

/// Whether it is plausible that values such as `1.234` are fractions in this column.
fn may_have_fractions(column: &Column<'_>, separator: u8) -> bool {
    let is_unclear = column.has(Sign::UnclearPoint) || column.has(Sign::UnclearComma);
    let has_thousands = is_unclear && column.target.is_some_and(ColumnType::is_integer)
        || column.has(Sign::PaddedPoint) && column.has(Sign::Integer)
        || column.has(Sign::UnclearPoint) && column.has(Sign::Comma);
    (separator == b',' || !has_thousands) && (separator == b';' || !column.has(Sign::UnclearComma))
}

/// The first column with such a value, and the value.
fn first<'a>(columns: &[&'a Column<'_>], sign: Sign) -> Option<(&'a str, &'a str)> {
    columns.iter().find_map(|column| Some((column.name.as_str(), column.example(sign)?)))
}

fn decimal(columns: &[&Column<'_>], separator: u8, is_sheet: bool, is_csv: bool) -> Result<Decimal, IngestError> {
    // Fails if a column for which `is_open` holds has such a value.
    let ask = |sign: Sign, is_open: &dyn Fn(&Column<'_>) -> bool| {
        let open: Vec<_> = columns.iter().copied().filter(|column| is_open(column)).collect();
        let Some((name, text)) = first(&open, sign) else { return Ok(()) };
        let [point, comma] = [Decimal::Point, Decimal::Comma]
            .map(|mark| local_number::standard(text, mark).unwrap_or_else(|| "text".to_owned()));
        let detail =
            format!("column {name:?}: {text:?} is {point} with a decimal point and {comma} with a decimal comma");
        let both =
            (matches!(sign, Sign::UnclearPoint) && first(columns, Sign::Comma).is_some()).then_some(Decimal::Both);
        Err(IngestError::ambiguous(detail, "decimal", [Decimal::Point, Decimal::Comma].into_iter().chain(both)))
    };
    let has = |sign| first(columns, sign).is_some();
    let is_integer = |column: &Column<'_>| column.target.is_some_and(ColumnType::is_integer);
    // Spreadsheets write semicolons where the comma is the decimal mark.
    let has_semicolons = separator == b';';
    let has_only_commas = |column: &&Column<'_>| {
        column.has(Sign::Comma) && !column.has(Sign::Point) && (column.target.is_some() || !column.has(Sign::Integer))
    };
    Ok(match (has(Sign::Point), has(Sign::Comma)) {
        (true, true) if separator != b',' || columns.iter().any(has_only_commas) => {
            ask(Sign::UnclearPoint, &|column| !column.has(Sign::Point) || column.has(Sign::Comma))?;
            ask(Sign::UnclearComma, &|column| !column.has(Sign::Comma) || column.has(Sign::Point))?;
            Decimal::Both
        }
        (true, has_comma) => {
            // Beside a workbook's own numbers, which always have a point, text may have any notation.
            let is_doubted = has_comma || has_semicolons;
            ask(Sign::UnclearComma, &|column| {
                is_doubted && !column.has(Sign::Point) && !is_integer(column) && !has_thousands_commas(columns)
            })?;
            ask(Sign::UnclearPoint, &|column| is_sheet && !column.has(Sign::Point))?;
            ask(Sign::PaddedPoint, &|column| has_semicolons && !column.has(Sign::Point) && column.has(Sign::Integer))?;
            Decimal::Point
        }
        (false, true) => {
            // Where commas separate cells, `1,2` may also be a list.
            let may_be_list = |column: &Column<'_>| {
                column.target.is_none()
                    && column.example(Sign::Comma).is_none_or(|text| text.bytes().nth_back(1) == Some(b','))
            };
            ask(Sign::Comma, &|_| separator == b',' && columns.iter().all(|column| may_be_list(column)))?;
            // Coordinates often keep their point.
            let is_uniform =
                |column: &Column<'_>| !is_integer(column) && !column.has(Sign::Integer) && !column.has(Sign::Comma);
            ask(Sign::UnclearPoint, &|column| (separator == b',' || is_uniform(column)) && !has(Sign::CommaAndPoint))?;
            Decimal::Comma
        }
        (false, false) => {
            ask(Sign::UnclearPoint, &|column| has_semicolons || separator != b',' && is_integer(column))?;
            ask(Sign::PaddedPoint, &|column| {
                is_csv
                    && column.has(Sign::Integer)
                    && (column.target.is_none() || is_integer(column) || separator != b',')
            })?;
            // Elsewhere, only thousands fit an integer.
            ask(Sign::UnclearComma, &|column| {
                if has_semicolons && !is_sheet {
                    is_integer(column) || column.target.is_none() && column.has(Sign::Integer)
                } else {
                    !is_integer(column)
                }
            })?;
            if has_semicolons && !is_sheet && has(Sign::UnclearComma) { Decimal::Comma } else { Decimal::Point }
        }
    })
}

fn has_thousands_commas(columns: &[&Column<'_>]) -> bool {
    columns
        .iter()
        .filter_map(|column| column.example(Sign::Decorated))
        .any(|text| text.contains(',') && local_number::standard(text, Decimal::Comma).is_none())
}

fn date_order(columns: &[&Column<'_>]) -> Result<DateOrder, IngestError> {
    let fits = |place: &usize| columns.iter().all(|column| column.orders.get(*place) == Some(&true));
    let orders: Vec<_> =
        DateOrder::ALL.into_iter().enumerate().filter(|(place, _)| fits(place)).map(|(_, order)| order).collect();
    // Those who write dates with points begin with the day.
    let has_points = |text: &str| text.trim_start_matches(|digit: char| digit.is_ascii_digit()).starts_with('.');
    let mut unclear = columns.iter().filter_map(|column| column.example(Sign::UnclearDate));
    match (orders.as_slice(), first(columns, Sign::UnclearDate)) {
        ([order], _) | ([order, ..], None) => Ok(*order),
        ([DateOrder::Dmy, ..], _) if unclear.all(has_points) => Ok(DateOrder::Dmy),
        ([], _) => {
            let detail = "its dates do not all have day and month in the same order".to_owned();
            Err(IngestError::ambiguous(detail, "date_format", [DateOrder::Dmy, DateOrder::Mdy]))
        }
        (_, Some((name, text))) => {
            let dates = orders.iter().filter_map(|order| Moment::parse(text, Some(*order)));
            let dates = dates.map(|moment| moment.date.to_string()).collect::<Vec<_>>().join(" or ");
            Err(IngestError::ambiguous(format!("column {name:?}: {text:?} can be {dates}"), "date_format", orders))
        }
    }
}

fn missing(all: &[Column<'_>], typed: &[&Column<'_>], is_literal: bool, found: &mut Detected) {
    let count = |column: &Column<'_>, word: &str| {
        column.missing.iter().find(|(known, _)| known == word).map_or(0, |(_, count)| *count)
    };
    let mut words: Vec<&str> = typed.iter().flat_map(|column| &column.missing).map(|(word, _)| word.as_str()).collect();
    if found.syntax().separator == b'\t' && all.iter().any(|column| count(column, "\\N") > 0) {
        words.extend((!is_literal).then_some("\\N"));
        if found.options.escape.is_none() {
            found.notes.push(r"if a database wrote it, set `quote=none` and `escape=\` to decode \t and \n".to_owned());
        }
    }
    words.sort_unstable();
    words.dedup();
    for word in words {
        // Databases write these in all columns. Others, such as NA for Namibia, may be meant in a text.
        let (option, list, cells): (_, _, u64) = if matches!(word, "\\N" | "NULL") && found.format == Format::Csv {
            ("null", &mut found.options.null, all.iter().map(|column| count(column, word)).sum())
        } else {
            ("missing", &mut found.options.missing, typed.iter().map(|column| count(column, word)).sum())
        };
        list.push(word.to_owned());
        let place = if option == "null" { "" } else { ", except in text columns" };
        let cells = if cells == 1 { "1 cell".to_owned() } else { format!("{cells} cells") };
        found.notes.push(format!("{word:?} is read as NULL{place}: {cells} (`{option}={word}`)"));
    }
}

/// What a value loses in its column's inferred type, which a new column would keep.
pub(super) fn narrowing(column: &Column<'_>) -> Option<String> {
    let code = [Sign::Code, Sign::Currency, Sign::Telephone].into_iter().find_map(|sign| column.example(sign));
    match (column.target?, code) {
        (kind, Some(code)) if is_numeric(kind) => Some(format!("{code:?} would become a plain number")),
        (ColumnType::Decimal { scale, .. }, _) if column.guess.scale > usize::from(*scale) => {
            Some("a fraction would be rounded".to_owned())
        }
        (kind, _) => loss(&column.guess.kind, kind),
    }
}

/// The parser converts more than is listed here, such as `1` to a truth value, but only for a type that someone has chosen.
fn loss(seen: &InferredType, kind: &ColumnType) -> Option<String> {
    use InferredType::{Boolean, Date, Double, Integer, List, Nothing, Special, Struct, Time, Timestamp};
    match (seen, kind) {
        (List(item), ColumnType::List(kind)) => loss(item, kind),
        (Struct(fields), ColumnType::Struct(kinds)) => fields
            .all
            .iter()
            .find_map(|(name, seen)| loss(seen, &kinds.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?.1)),
        (Timestamp { is_zoned: true }, ColumnType::Date | ColumnType::Timestamp) => {
            Some("a time would lose its offset".to_owned())
        }
        (Integer { exact: true, .. }, ColumnType::Double) => Some("a number would lose digits".to_owned()),
        // The parser refuses a fraction in an integer, and any other number that does not fit.
        (Integer { .. } | Double | Special { .. }, kind) if is_numeric(kind) => None,
        (Nothing, _)
        | (_, ColumnType::Varchar)
        | (Boolean, ColumnType::Boolean)
        | (Time, ColumnType::Time)
        | (Date, ColumnType::Date)
        | (Date | Timestamp { .. }, ColumnType::Timestamp | ColumnType::TimestampTz) => None,
        _ => Some(format!("not all values are {kind}")),
    }
}

/// What may surprise people about a column.
pub(super) fn remarks(column: &Column<'_>, options: &ReadOptions) -> Option<String> {
    let name = &column.name;
    let example = |sign| column.example(sign);
    let remark = match (column.target, &column.final_guess().kind) {
        (Some(ColumnType::Timestamp | ColumnType::TimestampTz), _) | (None, InferredType::Timestamp { .. }) => {
            format!("keeps microseconds, and not all digits of {:?}", example(Sign::Nanos)?)
        }
        (Some(kind), _) if is_numeric(kind) => match (example(Sign::Code), example(Sign::Currency), kind) {
            (Some(code), ..) if options.lossless != Some(true) => {
                format!("is {kind}, so {code:?} loses its leading zero (`lossless=true` refuses it)")
            }
            (_, Some(amount), _) => format!("is {kind}, so {amount:?} loses its currency"),
            (.., ColumnType::Decimal { scale, .. })
                if options.decimal != Some(Decimal::Comma) && column.guess.scale > usize::from(*scale) =>
            {
                format!("is {kind}, so longer fractions are rounded")
            }
            _ => return None,
        },
        (None, InferredType::Text) if column.has(Sign::Word) && !column.has(Sign::Prose) => {
            format!("is text because of the string {:?}; `types={name}=DOUBLE` reads numbers", example(Sign::Word)?)
        }
        (None, InferredType::Text) if column.words * 2 <= column.values => {
            match (example(Sign::Word).or(example(Sign::Code)), example(Sign::LocalDate)) {
                (Some(word), _)
                    if column.values > column.words + column.missing.iter().map(|(_, count)| count).sum::<u64>() =>
                {
                    format!("is text because of {word:?}")
                }
                (Some(_), _) => return None,
                (None, Some(date)) => format!("is text; for {date:?} to be a date, set `date_format=FORMAT`"),
                (None, None) => match [Sign::Currency, Sign::Decorated, Sign::Point, Sign::Integer]
                    .into_iter()
                    .find_map(example)
                    .filter(|_| column.missing.is_empty())
                {
                    Some(number) => format!("is text because of {number:?}; `types={name}=DOUBLE` reads numbers"),
                    None => {
                        let (word, _) = column
                            .missing
                            .first()
                            .filter(|(word, count)| *count < column.values && !options.null.contains(word))?;
                        format!("is text because of {word:?}; `missing={word}` makes that NULL")
                    }
                },
            }
        }
        (None, InferredType::Integer { .. } | InferredType::Double) if is_time_name(name) => {
            let unit = match example(Sign::Integer).or(example(Sign::Point))?.parse::<f64>().ok()? {
                2e4..8e4 => "excel",
                5e8..5e9 => "s",
                5e11..5e12 => "ms",
                _ => return None,
            };
            format!("has numbers; if they are times, set `epoch={unit}`")
        }
        _ => return None,
    };
    Some(format!("column {name:?} {remark}"))
}
