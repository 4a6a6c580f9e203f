//! The Hilbert curve, along which GiST indexes of boxes are built.

/// Appends a point's position on a space-filling curve. The extent of the data is not known in advance, so the plane is
/// divided into nested squares, each 16 times as wide as the previous one and each with its own curve. A curve over the
/// raw floating-point bits would produce long, thin nodes near the axes.
pub fn write_planar_position([x, y]: [f64; 2], out: &mut Vec<u8>) {
    let square = (x.abs().max(y.abs()) as f32).to_bits() >> 25;
    let half_width = 2_f64.powi(4 * square as i32 - 123);
    write_position_in_square(square as u8, [x / half_width, y / half_width], out);
}

/// Appends the number of a square and the position in it of a point with ordinates between -1 and 1. Each cell of the
/// square's curve has a curve of its own, for data that lie close together and far from the origin.
pub fn write_position_in_square(square: u8, at: [f64; 2], out: &mut Vec<u8>) {
    let [x, y] = at.map(|ordinate| ((ordinate + 1.0) * (1_u64 << 63) as f64) as u64);
    out.push(square);
    out.extend(hilbert_distance((x >> 32) as u32, (y >> 32) as u32).to_be_bytes());
    out.extend(hilbert_distance(x as u32, y as u32).to_be_bytes());
}

/// Returns the distance of a cell along the Hilbert curve of order 32.
pub fn hilbert_distance(x: u32, y: u32) -> u64 {
    /// A lookup table for computing Hilbert curve distances. It maps the current orientation and four bits each of X
    /// and Y to the next orientation and eight bits of the distance.
    static HILBERT_STEP_TABLE: [u16; 1024] = {
        let (mut steps, mut at) = ([0; 1024], 0);
        while at < 1024 {
            let (mut swapped, mut mirrored, mut distance, mut bit) = (at >> 9, at >> 8 & 1, 0, 4);
            while bit > 0 {
                bit -= 1;
                let (x, y) = ((at >> (bit + 4) & 1) ^ mirrored, (at >> bit & 1) ^ mirrored);
                let (x, y) = if swapped == 1 { (y, x) } else { (x, y) };
                distance = distance << 2 | ((3 * x) ^ y);
                if y == 0 {
                    (swapped, mirrored) = (swapped ^ 1, mirrored ^ x);
                }
            }
            steps[at] = (swapped << 9 | mirrored << 8 | distance) as u16;
            at += 1;
        }
        steps
    };
    let (mut step, mut distance) = (0, 0);
    for shift in [28, 24, 20, 16, 12, 8, 4, 0] {
        step =
            u32::from(HILBERT_STEP_TABLE[(step & 0x300 | (x >> shift & 15) << 4 | y >> shift & 15) as usize]);
        distance = distance << 8 | u64::from(step & 0xFF);
    }
    distance
}
