"""Published networks of Hugging Face, timm and torchvision by their names there, and LoRA."""
