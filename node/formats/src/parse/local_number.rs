//! Reads numbers as people and spreadsheets write them: `1.234,50`, `1 234`, `(12.50)`, `12.50-`, `$1,200`.

use crate::options::Decimal;

pub(crate) const CURRENCIES: [char; 8] = ['$', '€', '£', '¥', '₹', '₩', '₽', '₺'];
/// What separates thousands, besides the point or the comma.
const GROUP_MARKS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];
/// Longer texts are not examined, since that copies them.
const NUMBER_BYTES: usize = 200;

/// The number with a decimal point and without any decoration. `None` if it is no number with this decimal mark.
pub(crate) fn standard(text: &str, decimal: Decimal) -> Option<String> {
    let (mark, other) = match decimal {
        _ if text.len() > NUMBER_BYTES => return None,
        Decimal::Point => ('.', ','),
        Decimal::Comma => (',', '.'),
        Decimal::Both => {
            let order =
                if text.contains(',') { [Decimal::Comma, Decimal::Point] } else { [Decimal::Point, Decimal::Comma] };
            return order.into_iter().find_map(|decimal| standard(text, decimal));
        }
    };
    let narrow = (!text.is_ascii()).then(|| text.chars().map(narrow).collect::<String>());
    let (is_negative, digits) = without_sign(narrow.as_deref().unwrap_or(text));
    let (mantissa, exponent) = digits.split_at(digits.find(['e', 'E']).unwrap_or(digits.len()));
    let (whole, fraction) = mantissa.split_once(mark).map_or((mantissa, None), |(whole, rest)| (whole, Some(rest)));
    let is_number = (is_digits(whole) || whole.is_empty() && fraction.is_some() || is_grouped(whole, other))
        && fraction.is_none_or(is_digits)
        && exponent.get(1..).is_none_or(|power| power.parse::<i32>().is_ok());
    is_number.then(|| {
        let mut number = String::with_capacity(text.len());
        number.extend(is_negative.then_some('-'));
        number.extend(whole.chars().filter(char::is_ascii_digit));
        number.extend(fraction.into_iter().flat_map(|fraction| [".", fraction]));
        number + exponent
    })
}

/// The ASCII character for a full-width one, or for a typographic minus.
pub(crate) fn narrow(wide: char) -> char {
    match wide {
        '−' | '–' => '-',
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(wide) - 0xfee0).unwrap_or(wide),
        other => other,
    }
}

/// Whether the number is negative, and its text without sign and currency.
fn without_sign(text: &str) -> (bool, &str) {
    fn bare(text: &str) -> &str {
        text.trim().trim_matches(CURRENCIES).trim()
    }
    let text = bare(text);
    let in_brackets = || text.strip_prefix('(')?.strip_suffix(')');
    match text.strip_prefix('-').or_else(|| text.strip_suffix('-')).or_else(in_brackets) {
        Some(digits) => (true, bare(digits)),
        None => (false, text.strip_prefix('+').map_or(text, bare)),
    }
}

/// Whether one kind of mark separates thousands, as in `1.234.567`, or in India's `12,34,567`.
fn is_grouped(whole: &str, other: char) -> bool {
    let Some(mark) = whole.chars().find(|mark| *mark == other || GROUP_MARKS.contains(mark)) else { return false };
    let mut groups = whole.split(mark);
    whole.split(mark).all(is_digits)
        && groups.next().is_some_and(|first| first.len() <= 3 && !first.starts_with('0'))
        && groups.next_back().is_some_and(|last| last.len() == 3)
        && (groups.clone().all(|group| group.len() == 3) || mark == ',' && groups.all(|group| group.len() == 2))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a number begins with a zero that only a text would keep.
pub(crate) fn is_code(number: &str) -> bool {
    matches!(number.trim_start_matches('-').as_bytes(), [b'0', b'0'..=b'9', ..])
}

/// Whether a DOUBLE keeps every digit of a number in the standard notation.
pub(crate) fn fits_double(number: &str) -> bool {
    if number.len() <= f64::DIGITS as usize + 1 && number.contains('.') || number.contains(['e', 'E']) {
        return true;
    }
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let fraction = fraction.trim_end_matches('0');
    // Programs print a DOUBLE with up to 17 digits. Checking each of them would take longer than loading it.
    if whole.len() <= 9 && whole.trim_start_matches(['-', '0']).len() + fraction.len() <= 17 {
        return true;
    }
    let number = number.get(..whole.len() + fraction.len() + usize::from(!fraction.is_empty())).unwrap_or(number);
    let is_printed = |double: f64| {
        double.to_string() == number || number.len() <= NUMBER_BYTES && format!("{double:.*}", fraction.len()) == number
    };
    number.parse().ok().is_none_or(is_printed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_comma_becomes_a_point() {
        for (text, same) in [
            ("37,02", "37.02"),
            (",5", ".5"),
            ("+1234,50", "1234.50"),
            ("-12.345.678,9", "-12345678.9"),
            ("1\u{a0}234,5 €", "1234.5"),
            ("(1'234)", "-1234"),
            ("1,5E+03", "1.5E+03"),
            ("−１２", "-12"),
            ("7,5-", "-7.5"),
        ] {
            assert_eq!(standard(text, Decimal::Comma).as_deref(), Some(same), "{text}");
        }
        for text in
            "|,|1.5|5,|-,|1,2,3|1,234.5|12.34,5|1234.567,8|0.123,4|.123,4|1..234,5|+-1,5|1, 5|١,5|1e|-1-".split('|')
        {
            assert_eq!(standard(text, Decimal::Comma), None, "{text}");
        }
    }
}
