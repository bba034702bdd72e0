//! `@GMT-YYYY.MM.DD-HH.MM.SS`: the name of a snapshot (MS-SMB 2.2.1.1.1).

use time::{Date, OffsetDateTime};

/// The name of a time, in seconds since 1970.
#[must_use]
pub fn token(time_s: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(time_s.cast_signed())
        .unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
    format!(
        "@GMT-{year:04}.{:02}.{day:02}-{hour:02}.{minute:02}.{second:02}",
        u8::from(month)
    )
}

/// The time of exactly such a name.
pub(crate) fn time_of_token(name: &str) -> Option<u64> {
    typed_time(name.strip_prefix('@')?).filter(|time_s| token(*time_s).eq_ignore_ascii_case(name))
}

/// A time in UTC as people write it: as that name, or like `2026-12-24 18:00:00`.
#[must_use]
pub fn typed_time(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let text = text
        .trim_start_matches('@')
        .trim_start_matches("GMT-")
        .trim_end_matches("UTC")
        .trim_end_matches(['Z', ' ']);
    let mut words = text.split(['-', '.', ':', ' ', 'T', '_']);
    let year = words.next()?.parse().ok()?;
    let rest: Option<Vec<u8>> = words.map(|word| word.parse().ok()).collect();
    let [month, day, hour, minute, second] = rest?.try_into().ok()?;
    let date = Date::from_calendar_date(year, month.try_into().ok()?, day).ok()?;
    date.with_hms(hour, minute, second)
        .ok()?
        .assume_utc()
        .unix_timestamp()
        .try_into()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_one_name_and_is_typed_in_many_ways() {
        assert_eq!(token(1_000_000_000), "@GMT-2001.09.09-01.46.40");
        assert_eq!(
            time_of_token("@gmt-2001.09.09-01.46.40"),
            Some(1_000_000_000)
        );
        for typed in [
            "@GMT-2001.9.9-1.46.40",
            "2001-09-09T01:46:40Z",
            " 2001-09-09 01:46:40 utc",
        ] {
            assert_eq!(
                (typed_time(typed), time_of_token(typed)),
                (Some(1_000_000_000), None)
            );
        }
        for bad in [
            "",
            "2001-02-30 00:00:00",
            "2001-09-09T01:46:40-02:00",
            "1969-01-01 00:00:00",
        ] {
            assert_eq!(typed_time(bad), None, "{bad}");
        }
    }
}
