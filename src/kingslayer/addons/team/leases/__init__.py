"""Keys that last while their holder renews them."""
