//! Draws stacks as a flame graph, with the outermost function at the top. A box is as wide as its share of the time.

use millstream_runtime::profile::Stacks;

const WIDTH: f64 = 1400.0;
const ROW_HEIGHT: usize = 18;
const CHARACTER_WIDTH: f64 = 7.3;
/// Narrower and deeper boxes are left out.
const WIDTH_MIN: f64 = 0.5;
const DEPTH_MAX: usize = 500;

/// The frames of a stack, and its share of the width.
type Flame<'a> = (Vec<&'a str>, f64);

pub(super) fn svg(stacks: &Stacks) -> String {
    let total: f64 = stacks.values().map(|micros| *micros as f64).sum();
    let flames =
        stacks.iter().map(|(stack, micros)| (stack.split(';').collect(), WIDTH * *micros as f64 / total));
    let mut flames: Vec<Flame<'_>> = flames.collect();
    // Stacks with a common beginning must be neighbours, which the order of their texts does not ensure.
    flames.sort_by(|a, b| a.0.cmp(&b.0));
    let mut boxes = String::new();
    let height = ROW_HEIGHT * draw(&flames, 0, 0.0, &mut boxes);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"monospace\" \
         font-size=\"12\">\n{boxes}</svg>\n"
    )
}

/// Draws stacks that are equal up to `depth`, from there on. Returns the number of rows.
fn draw(flames: &[Flame<'_>], depth: usize, mut left: f64, boxes: &mut String) -> usize {
    let mut rows = depth;
    for group in flames.chunk_by(|a, b| a.0.get(depth) == b.0.get(depth)) {
        let width: f64 = group.iter().map(|(_, width)| width).sum();
        if let Some(name) = group[0].0.get(depth).filter(|_| width >= WIDTH_MIN && depth < DEPTH_MAX) {
            boxes.push_str(&frame(name, left, depth * ROW_HEIGHT, width));
            rows = rows.max(draw(group, depth + 1, left, boxes));
        }
        left += width;
    }
    rows
}

fn frame(name: &str, left: f64, top: usize, width: f64) -> String {
    // A function has the same colour everywhere.
    let hue = name.bytes().fold(0, |sum, byte| (31 * sum + usize::from(byte)) % 55);
    let room = (1..).take_while(|count| f64::from(*count) * CHARACTER_WIDTH < width - 4.0);
    let label: String = name.chars().zip(room).map(|(character, _)| character).collect();
    format!(
        "<g><title>{}: {:.1} %</title><rect x=\"{left:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{ROW_HEIGHT}\" \
         fill=\"hsl({hue},85%,70%)\" stroke=\"white\" stroke-width=\"0.5\"/><text x=\"{:.1}\" y=\"{}\">{}</text></g>\n",
        escaped(name),
        100.0 * width / WIDTH,
        left + 3.0,
        top + ROW_HEIGHT - 5,
        escaped(&label),
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_has_one_box_with_the_time_of_its_callees_and_its_name_stays_text() {
        let stacks =
            [("a", 1), ("a b", 4), ("a;<script>", 3)].map(|(stack, micros)| (stack.to_owned(), micros));
        let drawn = svg(&Stacks::from(stacks));
        let titles = drawn.split("<title>").skip(1).filter_map(|rest| Some(rest.split_once("</title>")?.0));
        assert_eq!(Vec::from_iter(titles), ["a: 50.0 %", "&lt;script&gt;: 37.5 %", "a b: 50.0 %"]);
    }
}
