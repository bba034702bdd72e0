//! Servers are measured in turns. A machine's pace changes within seconds, and the first to need
//! memory or a part of the disk pays for all: so turns are short, and each server begins as often.

/// The places of `count` servers, in the order of a turn.
pub(super) fn in_turn(count: usize, turn: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |place| (place + turn) % count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_begins_once_and_none_is_left_out() {
        let order = |turn| in_turn(3, turn).collect::<Vec<_>>();
        let orders = [0, 1, 2, 3].map(order);
        assert_eq!(orders, [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]]);
    }
}
