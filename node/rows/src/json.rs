//! Validates JSON as DuckDB does, which also accepts `NaN`, `Infinity` and trailing commas, but no unpaired surrogates.
//! A text that passes here and that DuckDB refuses could be applied by no store.

pub fn is_valid(text: &str) -> bool {
    document(text).is_some()
}

fn document(mut rest: &str) -> Option<()> {
    // The closing brackets that are due. Recursion would let the text decide how deep the stack gets.
    let mut open = Vec::new();
    loop {
        if open.last().is_some_and(|close| take(&mut rest, *close)) {
            open.pop();
        } else {
            if open.last() == Some(&'}') {
                rest = after_string(skip_spaces(rest))?;
                take(&mut rest, ':').then_some(())?;
            }
            if let Some((_, close)) = [('[', ']'), ('{', '}')].into_iter().find(|(open, _)| take(&mut rest, *open)) {
                open.push(close);
                continue;
            }
            rest = if rest.starts_with('"') { after_string(rest)? } else { after_word(rest)? };
        }
        let Some(close) = open.last() else { return skip_spaces(rest).is_empty().then_some(()) };
        (take(&mut rest, ',') || rest.starts_with(*close)).then_some(())?;
    }
}

fn skip_spaces(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\n', '\r'])
}

/// Skips spaces, and then the symbol if it is there.
fn take(rest: &mut &str, symbol: char) -> bool {
    *rest = skip_spaces(rest);
    rest.strip_prefix(symbol).map(|after| *rest = after).is_some()
}

fn after_string(text: &str) -> Option<&str> {
    let mut rest = text.strip_prefix('"')?;
    loop {
        rest = rest.get(rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?..)?;
        let Some(escaped) = rest.strip_prefix('\\') else { return rest.strip_prefix('"') };
        rest = match code_unit(rest) {
            Some((0xd800..0xdc00, after)) => code_unit(after).filter(|(low, _)| (0xdc00..0xe000).contains(low))?.1,
            Some((0xdc00..0xe000, _)) => return None,
            Some((_, after)) => after,
            None => escaped.strip_prefix(['"', '\\', '/', 'b', 'f', 'n', 'r', 't'])?,
        };
    }
}

/// The value of `\uXXXX`, and the text after it.
fn code_unit(text: &str) -> Option<(u32, &str)> {
    let (digits, rest) = text.strip_prefix("\\u")?.split_at_checked(4)?;
    Some((digits.chars().try_fold(0, |unit, digit| Some(unit * 16 + digit.to_digit(16)?))?, rest))
}

/// Skips a number, `true`, `false` or `null`.
fn after_word(text: &str) -> Option<&str> {
    if let Some(rest) = ["true", "false", "null"].iter().find_map(|word| text.strip_prefix(word)) {
        return Some(rest);
    }
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let Some(mut rest) = unsigned.strip_prefix('0').or_else(|| after_digits(unsigned)) else {
        return ["infinity", "inf", "nan"].iter().find_map(|word| {
            let (found, rest) = unsigned.split_at_checked(word.len())?;
            found.eq_ignore_ascii_case(word).then_some(rest)
        });
    };
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = after_digits(fraction)?;
    }
    match rest.strip_prefix(['e', 'E']) {
        Some(exponent) => after_digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent)),
        None => Some(rest),
    }
}

fn after_digits(text: &str) -> Option<&str> {
    Some(text.trim_start_matches(|digit: char| digit.is_ascii_digit())).filter(|rest| rest.len() < text.len())
}
