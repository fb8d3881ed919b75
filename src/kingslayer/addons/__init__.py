"""The add-ons: uses of kingslayer beside its main job. The core imports none of them."""
