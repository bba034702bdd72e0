//! Sizes for people.

const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];

/// A number of bytes in words.
#[must_use]
pub fn bytes(count: u64) -> String {
    let (mut whole, mut rest, mut unit) = (count, 0, 0);
    while whole >= 1024 && unit + 1 < UNITS.len() {
        (whole, rest, unit) = (whole >> 10, whole & 1023, unit + 1);
    }
    if unit == 0 || whole >= 10 {
        format!("{whole} {}", UNITS[unit])
    } else {
        format!("{whole}.{} {}", rest * 10 / 1024, UNITS[unit])
    }
}

/// Reads a size like `500M`, `1.5 GB` or `2 TiB`; all units are powers of 1024, as in Windows.
#[must_use]
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let (digits, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(text.len()),
    );
    let unit = unit.trim().trim_end_matches('B').trim_end_matches('I');
    let power = ["", "K", "M", "G", "T"]
        .iter()
        .position(|known| *known == unit)?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    // A dot before three digits may separate thousands, and a byte has no parts.
    let places = u32::try_from(fraction.len())
        .ok()
        .filter(|places| *places == 0 || (power > 0 && *places < 3))?;
    let scaled = u128::from([whole, fraction].concat().parse::<u64>().ok()?) << (10 * power);
    (scaled / 10_u128.pow(places)).try_into().ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_are_read_in_their_usual_spellings() {
        for text in ["20G", "20 gb", " 20 GiB", "20480M", "21474836480"] {
            assert_eq!(super::parse(text), Some(20 << 30), "{text}");
        }
        assert_eq!(super::parse("1.5G"), Some(1536 << 20));
        for text in [
            "",
            "G",
            "-1",
            "1.5",
            "1.500M",
            "1..G",
            "20 X",
            "99999999999T",
        ] {
            assert_eq!(super::parse(text), None, "{text}");
        }
    }
}
