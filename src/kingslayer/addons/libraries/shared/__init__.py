"""What the subjects with workers share: libraries and job queues."""
