"""What DUMP returned at current servers, for values that need feature level 5.

Each hash has the fields a, b and c, of which a and c expire.  The stream's group g has a consumer
that has received nothing.
"""

DEADLINES = [60_000_000_000_001, -1, 60_000_000_000_500]
PAYLOADS = {
    "small hash of Redis 8.8": bytes.fromhex(
        "1901c0afd6913600002c2c00000009008161020101f401c0afd691360000098163020301f4f4c1afd6913600"
        "000981620202010001ff0e00de05d28cfeaa6cc3"
    ),
    "large hash of Redis 8.8": bytes.fromhex(
        "1801c0afd69136000003000162c3094046013232e0390001323241f40163c003010161c0010e00f2bd6d3eaf"
        "bc24c6"
    ),
    "small hash of Valkey 9.1": bytes.fromhex(
        "16030161c00101c0afd6913600000162c002ffffffffffffffff0163c003f4c1afd6913600005000715735db"
        "557859ea"
    ),
    "stream of Valkey 9.1": bytes.fromhex(
        "15000000000000000000010167000081ffffffffffffffff00010469646c65187cffc5a2010000ffffffffff"
        "ffffff0050004d14288816b64ed3"
    ),
}
