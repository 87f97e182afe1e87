//! Reads a time as the C library's `strptime` does for jq. jiff's parser is stricter, and has no `%Z`.

/// Year, month from 0, day, hour, minute and second.
pub(super) type Fields = [f64; 6];

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

/// Returns the fields and their offset from UTC in seconds, or `None` if the text does not have the format.
pub(super) fn parse(text: &str, format: &str) -> Option<(Fields, f64)> {
    let mut reader = Reader { rest: text, fields: [1900.0, 0.0, 0.0, 0.0, 0.0, 0.0], ..Reader::default() };
    reader.read(format)?;
    if reader.has_12_hours && reader.is_afternoon {
        reader.fields[3] += 12.0;
    }
    if let Some(day) = reader.day_of_year {
        let first = jiff::civil::Date::new(reader.fields[0] as i16, 1, 1).ok()?;
        let date = first.with().day_of_year(day as i16).build().ok()?;
        reader.fields[1] = (date.month() - 1).into();
        reader.fields[2] = date.day().into();
    }
    let offset = if reader.is_unix_time { 0.0 } else { reader.offset_seconds };
    reader.rest.chars().next().is_none_or(char::is_whitespace).then_some((reader.fields, offset))
}

#[derive(Default)]
struct Reader<'t> {
    rest: &'t str,
    fields: Fields,
    day_of_year: Option<f64>,
    has_12_hours: bool,
    is_afternoon: bool,
    offset_seconds: f64,
    /// The fields come from `%s`, so they are in UTC whatever the offset is.
    is_unix_time: bool,
}

impl Reader<'_> {
    fn read(&mut self, format: &str) -> Option<()> {
        let mut format = format.chars();
        while let Some(character) = format.next() {
            match character {
                '%' => self.directive(format.find(|flag| !"-_0^#EO".contains(*flag))?)?,
                _ if character.is_whitespace() => self.rest = self.rest.trim_start(),
                _ => self.rest = self.rest.strip_prefix(character)?,
            }
        }
        Some(())
    }

    fn directive(&mut self, letter: char) -> Option<()> {
        match letter {
            'Y' => self.fields[0] = self.number(4, 0, 9999)?,
            'y' => {
                self.fields[0] =
                    self.number(2, 0, 99).map(|year| year + if year < 69.0 { 2e3 } else { 1.9e3 })?
            }
            'm' => self.fields[1] = self.number(2, 1, 12)? - 1.0,
            'b' | 'B' | 'h' => self.fields[1] = self.name(&MONTHS)? as f64,
            'd' | 'e' => self.fields[2] = self.number(2, 1, 31)?,
            'j' => self.day_of_year = Some(self.number(3, 1, 366)?),
            'a' | 'A' => _ = self.name(&WEEKDAYS)?,
            'H' | 'k' => self.fields[3] = self.number(2, 0, 23)?,
            'I' | 'l' => {
                self.fields[3] = self.number(2, 1, 12)? % 12.0;
                self.has_12_hours = true;
            }
            'p' => self.is_afternoon = self.name(&["am", "pm"])? == 1,
            'M' => self.fields[4] = self.number(2, 0, 59)?,
            'S' => self.fields[5] = self.number(2, 0, 61)?,
            's' => {
                self.is_unix_time = true;
                let time = jiff::Timestamp::from_second(self.number(18, 0, u64::MAX)? as i64).ok()?;
                let time = jiff::tz::Offset::UTC.to_datetime(time);
                let rest = [time.month() - 1, time.day(), time.hour(), time.minute(), time.second()];
                self.fields[0] = time.year().into();
                self.fields[1..].copy_from_slice(&rest.map(f64::from));
            }
            'z' => self.offset()?,
            'Z' => self.rest = self.rest.trim_start().trim_start_matches(|c: char| !c.is_whitespace()),
            'F' => self.read("%Y-%m-%d")?,
            'D' | 'x' => self.read("%m/%d/%y")?,
            'T' | 'X' => self.read("%H:%M:%S")?,
            'R' => self.read("%H:%M")?,
            'r' => self.read("%I:%M:%S %p")?,
            'c' => self.read("%a %b %e %H:%M:%S %Y")?,
            'n' | 't' => self.read(" ")?,
            '%' => self.rest = self.rest.strip_prefix('%')?,
            _ => return None,
        }
        Some(())
    }

    fn number(&mut self, digits_max: usize, min: u64, max: u64) -> Option<f64> {
        let text = self.rest.trim_start_matches(' ');
        let (digits, rest) =
            text.split_at(text.bytes().take(digits_max).take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        digits.parse().ok().filter(|number| (min..=max).contains(number)).map(|number: u64| number as f64)
    }

    /// Reads a name or its first three letters, and returns its place in `names`.
    fn name(&mut self, names: &[&str]) -> Option<usize> {
        let forms =
            names.iter().enumerate().flat_map(|(at, name)| [(at, *name), (at, &name[..name.len().min(3)])]);
        let is_next =
            |name: &str| self.rest.get(..name.len()).is_some_and(|next| next.eq_ignore_ascii_case(name));
        let (at, name) = { forms }.find(|(_, name)| is_next(name))?;
        self.rest = &self.rest[name.len()..];
        Some(at)
    }

    fn offset(&mut self) -> Option<()> {
        self.rest = self.rest.trim_start();
        if let Some(rest) = self.rest.strip_prefix('Z') {
            self.rest = rest;
            return Some(());
        }
        let sign = if self.rest.starts_with('-') { -1.0 } else { 1.0 };
        self.rest = self.rest.strip_prefix(['+', '-'])?;
        self.offset_seconds = sign * 3600.0 * self.number(2, 0, 99)?;
        self.rest = self.rest.strip_prefix(':').unwrap_or(self.rest);
        if self.rest.starts_with(|c: char| c.is_ascii_digit()) {
            self.offset_seconds += sign * 60.0 * self.number(2, 0, 59)?;
        }
        Some(())
    }
}
